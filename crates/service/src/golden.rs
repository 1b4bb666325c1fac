//! Golden bytes of the service's records, kept in `tests/golden/service` and never edited: what was written once is read for ever.

use prost::Message;
use proto::stored;
use proto::stored::chore::Task;
use proto::stored::lease::What;
use proto::stored::wrapped_answer::Answer as Kept;

fn check<M: Message + Default + PartialEq>(name: &str, message: &M, golden: &[u8]) {
    assert_eq!(hex::encode(message.encode_to_vec()), hex::encode(golden), "{name} is not what this version's format says");
    assert!(M::decode(golden).is_ok_and(|decoded| decoded == *message), "{name} is not read back");
}

macro_rules! golden {
    ($name:literal, $message:expr) => {
        check($name, &$message, include_bytes!(concat!("../../../tests/golden/service/", $name)))
    };
}

fn reference() -> stored::TokenParent {
    stored::TokenParent { unknown_fields: None, namespace_id: "root".into(), tag: vec![7; 32] }
}

fn lease() -> stored::LeaseReference {
    stored::LeaseReference {
        unknown_fields: None,
        namespace_id: "nsAb12".into(),
        lease_id: "db/creds/a/1".into(),
        at_once: true,
        force: true,
    }
}

#[test]
fn records_of_version_1() {
    let metadata = || std::collections::BTreeMap::from([("k".to_owned(), "v".to_owned())]);
    let login = stored::TokenIdentity {
        unknown_fields: None,
        entity_id: "e".into(),
        mount_accessor: "auth_userpass_1".into(),
        metadata: metadata(),
    };
    golden!("token-identity-v1.bin", stored::Token { identity: Some(login), ..stored::Token::default() });
    let alias = stored::EntityAlias {
        unknown_fields: None,
        id: "a".into(),
        name: "bob".into(),
        mount_accessor: "auth_userpass_1".into(),
        metadata: metadata(),
        custom_metadata: metadata(),
        created_ms: 1,
        updated_ms: 2,
        merged_from_entity_ids: vec!["f".into()],
    };
    let entity = stored::Entity {
        unknown_fields: None,
        name: "Bob".into(),
        metadata: metadata(),
        policies: vec!["p".into()],
        disabled: true,
        created_ms: 1,
        updated_ms: 2,
        merged_entity_ids: vec!["f".into()],
        aliases: vec![alias],
        access: Vec::new(),
    };
    golden!("entity-v1.bin", entity);
    let alias = stored::GroupAlias {
        unknown_fields: None,
        id: "a".into(),
        name: "ops".into(),
        mount_accessor: "auth_ldap_1".into(),
        created_ms: 1,
        updated_ms: 2,
    };
    let group = stored::Group {
        unknown_fields: None,
        name: "Ops".into(),
        is_external: true,
        metadata: metadata(),
        policies: vec!["p".into()],
        created_ms: 1,
        updated_ms: 2,
        modify_index: 3,
        alias: Some(alias),
    };
    golden!("group-v1.bin", group);
    golden!("jwt-role-groups-v1.bin", stored::JwtRole { groups_claim: "g".into(), ..stored::JwtRole::default() });
    golden!("kubernetes-role-alias-v1.bin", stored::KubernetesRole { alias_is_name: true, ..stored::KubernetesRole::default() });
    let wrapped = stored::WrappedAuth { identity_policies: vec!["p".into()], entity_id: "e".into(), ..stored::WrappedAuth::default() };
    golden!("wrapped-auth-identity-v1.bin", wrapped);
    golden!("oidc-config-v1.bin", stored::OidcConfig { unknown_fields: None, issuer: "https://a".into() });
    let signing_key =
        stored::OidcSigningKey { unknown_fields: None, id: "k".into(), private_key: vec![1, 2, 3], expires_ms: 4, public_key: "{}".into() };
    let key = stored::OidcKey {
        unknown_fields: None,
        algorithm: "ES256".into(),
        rotation_period_s: 1,
        verification_ttl_s: 2,
        allowed_client_ids: vec!["*".into()],
        keys: vec![signing_key],
        rotation_ms: 3,
    };
    golden!("oidc-key-v1.bin", key);
    let role = stored::OidcRole { unknown_fields: None, key: "k".into(), template: "{}".into(), ttl_s: 1, client_id: "c".into() };
    golden!("oidc-role-v1.bin", role);
    let record = stored::OidcAssignment { unknown_fields: None, entity_ids: vec!["e".into()], group_ids: vec!["g".into()] };
    golden!("oidc-assignment-v1.bin", record);
    let record = stored::OidcScope { unknown_fields: None, template: "{}".into(), description: "d".into() };
    golden!("oidc-scope-v1.bin", record);
    let record = stored::OidcClient {
        unknown_fields: None,
        client_id: "c".into(),
        client_secret: "s".into(),
        key: "k".into(),
        redirect_uris: vec!["https://a".into()],
        assignments: vec!["a".into()],
        id_token_ttl_s: 1,
        access_token_ttl_s: 2,
        no_authorization_code: true,
        client_credentials: true,
    };
    golden!("oidc-client-v1.bin", record);
    let record = stored::OidcClientId { unknown_fields: None, client: "app".into() };
    golden!("oidc-client-id-v1.bin", record);
    let record = stored::OidcProvider {
        unknown_fields: None,
        issuer: "https://a".into(),
        allowed_client_ids: vec!["*".into()],
        scopes_supported: vec!["s".into()],
    };
    golden!("oidc-provider-v1.bin", record);
    let record = stored::OidcCode {
        unknown_fields: None,
        provider: "p".into(),
        client_id: "c".into(),
        entity_id: "e".into(),
        redirect_uri: "https://a".into(),
        nonce: "n".into(),
        scopes: vec!["s".into()],
        code_challenge: "x".into(),
        is_challenge_hashed: true,
        authenticated_ms: 1,
        expires_ms: 2,
        is_spent: true,
        access_expires_ms: 3,
    };
    golden!("oidc-code-v1.bin", record);
    let totp = stored::TotpMethod {
        unknown_fields: None,
        issuer: "Acme".into(),
        period_s: 30,
        key_size: 20,
        qr_size: 200,
        algorithm: "SHA1".into(),
        digits: 6,
        skew: 1,
        max_validation_attempts: 5,
        self_enrollment: true,
    };
    let method = stored::MfaMethod {
        unknown_fields: None,
        id: "m".into(),
        name: "app".into(),
        r#type: "totp".into(),
        totp: Some(totp),
        webauthn: None,
    };
    let enforcement = stored::MfaEnforcement {
        unknown_fields: None,
        id: "e".into(),
        name: "all".into(),
        method_ids: vec!["m".into()],
        auth_method_accessors: vec!["auth_userpass_1".into()],
        auth_method_types: vec!["userpass".into()],
        group_ids: vec!["g".into()],
        entity_ids: vec!["p".into()],
    };
    golden!("mfa-rules-v1.bin", stored::MfaRules { unknown_fields: None, methods: vec![method], enforcements: vec![enforcement] });
    let key = stored::TotpKey { issuer: "Acme".into(), secret: vec![1, 2, 3], first_step: 4, ..stored::TotpKey::default() };
    let factor =
        stored::MfaFactor { unknown_fields: None, method_id: "m".into(), failures: 1, failed_ms: 2, totp: Some(key), webauthn: None };
    let completed = stored::CompletedLogin { unknown_fields: None, id: vec![7; 16], expires_ms: 3 };
    golden!("mfa-factors-v1.bin", stored::MfaFactors { factors: vec![factor], completed: vec![completed], ..Default::default() });
    let codes = stored::RecoveryCodes { unknown_fields: None, id: vec![7; 16], tags: vec![vec![8; 32]], created_ms: 4 };
    golden!("recovery-codes-v1.bin", codes);
    golden!("identity-reference-v1.bin", stored::IdentityReference { unknown_fields: None, id: "e".into(), name: "Bob".into() });
    let config = stored::ExternalKeyConfig {
        unknown_fields: None,
        library: "l".into(),
        slot: "3".into(),
        token_label: "t".into(),
        serial: "s".into(),
        pin: b"1234".to_vec(),
        disable_software_encryption: true,
    };
    golden!("external-key-config-v1.bin", config.clone());
    let key =
        stored::ExternalKey { unknown_fields: None, label: "k".into(), id: vec![10], oaep_hash: "sha1".into(), mounts: vec!["m".into()] };
    golden!("external-key-v1.bin", key.clone());
    let managed = stored::ManagedKey {
        unknown_fields: None,
        config: Some(config),
        key: Some(key),
        mechanism: "0x1087".into(),
        any_mount: true,
        usages: vec!["sign".into()],
        key_bits: 256,
        curve: "P256".into(),
    };
    golden!("managed-key-v1.bin", managed);

    let token = Some(stored::TokenParameters { policies: vec!["p".into()], ..stored::TokenParameters::default() });
    let config =
        stored::CertConfig { unknown_fields: None, disable_binding: true, enable_identity_alias_metadata: true, ocsp_cache_size: 50 };
    golden!("cert-config-v1.bin", config);
    let role = stored::CertRole {
        unknown_fields: None,
        id: "i".into(),
        token: token.clone(),
        certificates: "c".into(),
        display_name: "d".into(),
        allowed_names: vec!["n".into()],
        allowed_common_names: vec!["cn".into()],
        allowed_dns_sans: vec!["dns".into()],
        allowed_email_sans: vec!["email".into()],
        allowed_uri_sans: vec!["uri".into()],
        allowed_organizational_units: vec!["ou".into()],
        required_extensions: vec!["1.2.3:a".into()],
        metadata_extensions: vec!["1.2.3".into()],
        asks_ocsp: true,
        ocsp_authorities: "o".into(),
        ocsp_servers: vec!["s".into()],
        ocsp_fail_open: true,
        ocsp_asks_all: true,
    };
    golden!("cert-role-v1.bin", role);
    let list = stored::RevocationList {
        unknown_fields: None,
        url: "u".into(),
        serial_numbers: vec![vec![1, 0]],
        next_update_ms: 1_795_510_800_000,
        next_fetch_ms: 1_795_514_400_000,
        ..stored::RevocationList::default()
    };
    golden!("revocation-list-v1.bin", list);
    let origin = stored::RevocationList { made_ms: 1_795_510_800_000, issuer: vec![0x30, 0], ..stored::RevocationList::default() };
    golden!("revocation-list-origin-v1.bin", origin);
    let config = stored::JwtConfig {
        validation_keys: vec!["k".into()],
        jwks_url: "u".into(),
        jwks_authorities: "a".into(),
        discovery_url: "d".into(),
        discovery_authorities: "e".into(),
        bound_issuer: "i".into(),
        algorithms: vec!["RS256".into()],
        default_role: "r".into(),
        ..stored::JwtConfig::default()
    };
    golden!("jwt-config-v1.bin", config);
    let config = stored::JwtConfig {
        client_id: "c".into(),
        client_secret: "s".into(),
        form_post: true,
        response_types: vec!["id_token".into()],
        namespace_in_redirect_uri: true,
        ..stored::JwtConfig::default()
    };
    golden!("jwt-config-oidc-v1.bin", config);
    let role = stored::JwtRole {
        id: "i".into(),
        token: token.clone(),
        user_claim: "s".into(),
        bound_audiences: vec!["a".into()],
        bound_subject: "b".into(),
        bound_claims: [("c".to_owned(), stored::Texts { unknown_fields: None, texts: vec!["v".into()] })].into(),
        has_patterns: true,
        claim_mappings: [("a".to_owned(), "b".to_owned())].into(),
        expiration_leeway_s: 150,
        not_before_leeway_s: -1,
        clock_skew_leeway_s: 60,
        ..stored::JwtRole::default()
    };
    golden!("jwt-role-v1.bin", role);
    let role = stored::JwtRole {
        is_oidc: true,
        allowed_redirect_uris: vec!["u".into()],
        oidc_scopes: vec!["s".into()],
        max_age_s: 1,
        verbose_oidc_logging: true,
        callback_mode: "direct".into(),
        poll_interval_s: 2,
        user_claim_json_pointer: true,
        ..stored::JwtRole::default()
    };
    golden!("jwt-role-oidc-v1.bin", role);
    let state = stored::OidcLoginState {
        unknown_fields: None,
        id: vec![1, 2],
        expires_ms: 3,
        role: "r".into(),
        redirect_uri: "u".into(),
        client_nonce_tag: vec![4],
        device_code: "d".into(),
        remote: "a".into(),
        restore_epoch: 0,
    };
    golden!("oidc-login-state-v1.bin", state.clone());
    golden!("oidc-login-state-restored-v1.bin", stored::OidcLoginState { restore_epoch: 9, ..state });
    golden!("oidc-login-v1.bin", stored::OidcLogin { unknown_fields: None, claims: b"{}".to_vec() });
    let config = stored::KubernetesConfig {
        unknown_fields: None,
        host: "h".into(),
        authorities: "a".into(),
        reviewer_token: "t".into(),
        keys: vec!["k".into()],
        issuer: "i".into(),
        disable_local_ca: true,
        checks_issuer: true,
    };
    golden!("kubernetes-config-v1.bin", config);
    let role = stored::KubernetesRole {
        unknown_fields: None,
        id: "i".into(),
        token: token.clone(),
        names: vec!["n".into()],
        namespaces: vec!["s".into()],
        audience: "a".into(),
        alias_is_name: false,
    };
    golden!("kubernetes-role-v1.bin", role);
    let config = stored::LdapConfig {
        unknown_fields: None,
        url: "u".into(),
        bind_dn: "b".into(),
        bind_password: "p".into(),
        user_dn: "d".into(),
        user_attribute: "a".into(),
        user_filter: "f".into(),
        upn_domain: "n".into(),
        discover_dn: true,
        group_dn: "g".into(),
        group_attribute: "h".into(),
        group_filter: "i".into(),
        use_token_groups: true,
        anonymous_group_search: true,
        username_as_alias: true,
        case_sensitive_names: true,
        deny_null_bind: true,
        start_tls: true,
        insecure_tls: true,
        authorities: "c".into(),
        client_certificate: "k".into(),
        client_key: "l".into(),
        tls_version_min: "tls12".into(),
        tls_version_max: "tls13".into(),
        request_timeout_s: 90,
        connection_timeout_s: 30,
        dereference_aliases: "never".into(),
        page_size_max: 100,
        token: token.clone(),
    };
    golden!("ldap-config-v1.bin", config);
    golden!("ldap-group-v1.bin", stored::LdapGroup { unknown_fields: None, policies: vec!["p".into()] });
    golden!("ldap-user-v1.bin", stored::LdapUser { unknown_fields: None, groups: vec!["g".into()], policies: vec!["p".into()] });
    let party = stored::RelyingParty {
        unknown_fields: None,
        id: "corp.example".into(),
        name: "Corp".into(),
        origins: vec!["https://corp.example".into()],
        user_verification: "required".into(),
    };
    golden!("relying-party-v1.bin", party);
    let passkey = stored::Passkey {
        unknown_fields: None,
        credential_id: vec![1],
        public_key: vec![2],
        signature_count: 3,
        name: "laptop".into(),
        created_ms: 4,
        last_used_ms: 5,
        is_backup_eligible: true,
        is_backed_up: true,
        transports: vec!["usb".into()],
    };
    let user = stored::WebauthnUser {
        unknown_fields: None,
        id: "i".into(),
        token: token.clone(),
        passkeys: vec![passkey],
        registration_code: Some(stored::RegistrationCode { tag: vec![6], expires_ms: 7, ..Default::default() }),
        answered_challenges: vec![stored::AnsweredChallenge { unknown_fields: None, id: vec![8], expires_ms: 9 }],
    };
    golden!("webauthn-user-v1.bin", user);
    let factor = stored::MfaFactor { method_id: "m".into(), webauthn: Some(user), ..stored::MfaFactor::default() };
    golden!("mfa-factors-webauthn-v1.bin", stored::MfaFactors { factors: vec![factor], ..Default::default() });
    let party = stored::RelyingParty { id: "a.example".into(), ..stored::RelyingParty::default() };
    let webauthn = stored::WebauthnMethod { unknown_fields: None, party: Some(party), self_enrollment: true };
    let method = stored::MfaMethod { id: "m".into(), webauthn: Some(webauthn), ..stored::MfaMethod::default() };
    golden!("mfa-rules-webauthn-v1.bin", stored::MfaRules { unknown_fields: None, methods: vec![method], enforcements: Vec::new() });
    golden!("mfa-factors-unconfirmed-v1.bin", stored::MfaFactors { unconfirmed: 1, unconfirmed_ms: 2, ..Default::default() });
    let code = stored::RegistrationCode { tag: vec![6], expires_ms: 7, restore_epoch: 8, ..Default::default() };
    golden!("webauthn-registration-code-v1.bin", code);
    golden!("webauthn-user-name-v1.bin", stored::WebauthnUserName { unknown_fields: None, name: "ann".into() });
    let config = stored::GithubConfig {
        unknown_fields: None,
        organization: "o".into(),
        organization_id: 7,
        base_url: "u".into(),
        token: token.clone(),
        access_token: String::new(),
    };
    golden!("github-config-v1.bin", config);
    let config = stored::GithubConfig { access_token: "t".into(), ..stored::GithubConfig::default() };
    golden!("github-access-token-v1.bin", config);
    let config = stored::RadiusConfig {
        unknown_fields: None,
        host: "h".into(),
        port: 1812,
        secret: "s".into(),
        unregistered_user_policies: vec!["p".into()],
        dial_timeout_s: 1,
        read_timeout_s: 2,
        nas_port: 3,
        nas_identifier: "n".into(),
        token,
    };
    golden!("radius-config-v1.bin", config);
    golden!("radius-user-v1.bin", stored::RadiusUser { unknown_fields: None, policies: vec!["p".into()] });
    golden!("github-mapping-v1.bin", stored::GithubMapping { unknown_fields: None, key: "K".into(), value: "p,q".into() });
    let token = stored::Token {
        unknown_fields: None,
        accessor: "accessor".into(),
        policies: vec!["default".into(), "p".into()],
        display_name: "token-ci".into(),
        created_ms: 1_795_510_800_000,
        ttl_ms: 3_600_000,
        path: "auth/token/create/r".into(),
        orphan: true,
        meta: [("a".to_owned(), "1".to_owned()), ("b".to_owned(), "2".to_owned())].into(),
        expires_ms: 1_795_514_400_000,
        renewed_ms: 1_795_510_860_000,
        renewable: true,
        period_ms: 60_000,
        explicit_max_ttl_ms: 7_200_000,
        max_ttl_ms: 3_700_000,
        uses_left: 5,
        role: "r".into(),
        parent: Some(reference()),
        bound_cidrs: vec!["10.0.0.0/8".into()],
        mount_accessor: "auth_token_1234abcd".into(),
        namespace_id: "root".into(),
        internal: [("user".to_owned(), "u".to_owned())].into(),
        batch: true,
        children_are_orphans: true,
        identity: None,
        authenticated_ms: 0,
    };
    golden!("token-v1.bin", token);
    golden!("token-authenticated-v1.bin", stored::Token { authenticated_ms: 1_795_510_800_000, ..stored::Token::default() });
    let scope = || stored::QuotaScope {
        unknown_fields: None,
        namespace: "a/b".into(),
        mount_uuid: "m".into(),
        path: "p*".into(),
        role: "r".into(),
        inheritable: true,
    };
    let rate_limit = stored::RateLimitQuota {
        unknown_fields: None,
        name: "n".into(),
        counter_id: vec![7; 16],
        scope: Some(scope()),
        rate_millionths: 2_500_000,
        interval_ms: 1_000,
        block_interval_ms: 60_000,
        group_by: "ip".into(),
        secondary_rate_millionths: 500_000,
        dry_run: true,
    };
    let settings = stored::QuotaSettings {
        unknown_fields: None,
        exempt_paths: vec!["sys/health".into()],
        absolute_exempt_paths: vec!["a/kv".into()],
        audit_refusals: true,
        response_headers: true,
    };
    let quotas = stored::Quotas {
        unknown_fields: None,
        rate_limits: vec![rate_limit],
        lease_counts: vec![stored::LeaseCountQuota { unknown_fields: None, name: "l".into(), scope: Some(scope()), max_leases: 300 }],
        settings: Some(settings),
    };
    golden!("quotas-v1.bin", quotas);
    let rights = || stored::AccessRights {
        unknown_fields: None,
        paths: vec![stored::AccessPath { unknown_fields: None, path: "kv/a/*".into(), mount_accessor: "kv_1234abcd".into() }],
        capabilities: vec!["read".into()],
    };
    let decision = |kind: &str| stored::AccessDecision {
        unknown_fields: None,
        entity_id: "e".into(),
        time_ms: 1_795_510_800_000,
        kind: kind.into(),
        reason: "why".into(),
        aliases: Vec::new(),
        token_policies: Vec::new(),
        login: None,
    };
    let request = stored::AccessRequest {
        unknown_fields: None,
        entity_id: "f".into(),
        rights: Some(rights()),
        reason: "incident 7".into(),
        duration_ms: 3_600_000,
        created_ms: 1,
        pending_until_ms: 2,
        approvals: vec![decision("approved")],
        ends_ms: 3,
        closed: Some(decision("revoked")),
        aliases: Vec::new(),
    };
    golden!("access-request-v1.bin", request);
    let aliases = || {
        vec![stored::EntityAlias {
            id: "a".into(),
            name: "ann".into(),
            mount_accessor: "auth_ldap_1".into(),
            ..stored::EntityAlias::default()
        }]
    };
    let login = stored::TokenIdentity { entity_id: "e".into(), mount_accessor: "auth_ldap_1".into(), ..stored::TokenIdentity::default() };
    let approval = stored::AccessDecision {
        aliases: aliases(),
        token_policies: vec!["p".into()],
        login: Some(login),
        ..stored::AccessDecision::default()
    };
    golden!(
        "access-persons-v1.bin",
        stored::AccessRequest { approvals: vec![approval], aliases: aliases(), ..stored::AccessRequest::default() }
    );
    let grant = stored::AccessGrant {
        unknown_fields: None,
        request_id: "r".into(),
        namespace_id: "nsAb12".into(),
        rights: Some(rights()),
        ends_ms: 3,
    };
    golden!("entity-access-v1.bin", stored::Entity { access: vec![grant], ..stored::Entity::default() });
    let settings = stored::AccessSettings { unknown_fields: None, approvals: 2, duration_max_ms: 3, pending_ms: 4 };
    golden!("access-settings-v1.bin", settings);
    let factor = stored::ControlFactor {
        unknown_fields: None,
        name: "ops".into(),
        namespace_id: "root".into(),
        group_names: vec!["ops".into()],
        group_ids: vec!["g".into()],
        approvals: 2,
    };
    let controlled = stored::ControlledRequest {
        unknown_fields: None,
        verb: "read".into(),
        namespace: "a/b".into(),
        body: b"{}".to_vec(),
        query: [("version".to_owned(), "2".to_owned())].into(),
        wrap_ttl_ms: 60_000,
        client_token: b"hvs.text".to_vec(),
        entity_id: "f".into(),
        factors: vec![factor],
        approvals: vec![decision("approved")],
        aliases: Vec::new(),
        mount_accessor: String::new(),
    };
    golden!(
        "wrapped-request-v1.bin",
        stored::WrappedAnswer { answer: Some(Kept::Request(controlled)), ..stored::WrappedAnswer::default() }
    );
    let controlled = stored::ControlledRequest { aliases: aliases(), ..stored::ControlledRequest::default() };
    golden!(
        "wrapped-request-persons-v1.bin",
        stored::WrappedAnswer { answer: Some(Kept::Request(controlled)), ..stored::WrappedAnswer::default() }
    );
    let controlled = stored::ControlledRequest { mount_accessor: "kv_1".into(), ..stored::ControlledRequest::default() };
    golden!(
        "wrapped-request-mount-v1.bin",
        stored::WrappedAnswer { answer: Some(Kept::Request(controlled)), ..stored::WrappedAnswer::default() }
    );
    golden!("control-group-settings-v1.bin", stored::ControlGroupSettings { unknown_fields: None, max_ttl_ms: 5 });
    let schedule = stored::SnapshotSchedule {
        unknown_fields: None,
        interval_s: 86_400,
        retain: 7,
        path_prefix: "/backups".into(),
        file_prefix: "daily".into(),
        local_max_space: 1_000_000,
        without_drill: true,
        changed_ms: 1_795_510_800_000,
    };
    golden!("snapshot-schedule-v1.bin", schedule);
    let status = stored::SnapshotScheduleStatus {
        unknown_fields: None,
        consecutive_errors: 1,
        last_start_ms: 2,
        last_end_ms: 3,
        last_error: "no room".into(),
        last_file: "/backups/daily-1.snap".into(),
        last_node: "n2".into(),
        next_start_ms: 7,
        last_saved_ms: 8,
        restorable_saved_ms: 9,
        drill_ms: 10,
        drill_error: "cut".into(),
        drill_records: 12,
        drill_state_hash: "ab".into(),
    };
    golden!("snapshot-schedule-status-v1.bin", status);
    let autopilot = crate::autopilot::Config { cleanup_dead_servers: true, min_quorum: 3, ..crate::autopilot::Config::default() };
    golden!("autopilot-v1.bin", autopilot.stored());
    let tree = stored::AuditTree {
        unknown_fields: None,
        id: vec![1; 16],
        device: "file/".into(),
        size: 5,
        root: vec![2; 32],
        time_ms: 6,
        previous_size: 3,
        proof: vec![vec![3; 32], vec![4; 32]],
    };
    golden!("audit-trees-v1.bin", stored::AuditTrees { unknown_fields: None, trees: vec![tree] });
    golden!("journal-joined-v1.bin", stored::JournalJoined { unknown_fields: None, sequence: 5, hash: vec![7; 32] });
    golden!("token-accessor-v1.bin", stored::TokenAccessor { unknown_fields: None, tag: vec![7; 32] });
    let role = stored::TokenRole {
        unknown_fields: None,
        allowed_policies: vec!["p".into()],
        disallowed_policies: vec!["q".into()],
        allowed_policies_glob: vec!["a*".into()],
        disallowed_policies_glob: vec!["z*".into()],
        orphan: true,
        renewable: true,
        period_ms: 60_000,
        explicit_max_ttl_ms: 7_200_000,
        bound_cidrs: vec!["10.0.0.0/8".into()],
        no_default_policy: true,
        uses: 5,
        token_type: "service".into(),
        path_suffix: "s".into(),
        allowed_entity_aliases: vec!["e".into()],
    };
    golden!("token-role-v1.bin", role);
    golden!("lease-token-v1.bin", stored::Lease { unknown_fields: None, what: Some(What::TokenTag(vec![7; 32])) });
    let secret = stored::SecretLease {
        mount_accessor: "db_1234abcd".into(),
        kind: "db".into(),
        payload: vec![1, 2, 3],
        created_ms: 1_795_510_800_000,
        expires_ms: 1_795_514_400_000,
        renewed_ms: 1_795_510_860_000,
        renewable: true,
        max_ttl_ms: 7_200_000,
        token: Some(reference()),
        bound_ms: 1_795_514_400_000,
        ..Default::default()
    };
    golden!("lease-secret-v1.bin", stored::Lease { unknown_fields: None, what: Some(What::Secret(secret.clone())) });
    let pending = stored::SecretLease { mount_uuid: "uuid".into(), pending: true, ..secret };
    golden!("lease-pending-v1.bin", stored::Lease { unknown_fields: None, what: Some(What::Secret(pending)) });
    let job =
        |task| stored::Chore { unknown_fields: None, task: Some(task), attempts: 3, last_error: "away".into(), due_ms: 1_795_510_800_000 };
    golden!("chore-expire-token-v1.bin", job(Task::ExpireToken(reference())));
    golden!("chore-revoke-children-v1.bin", job(Task::RevokeChildren(reference())));
    golden!("chore-purge-mount-v1.bin", job(Task::PurgeMount("uuid".into())));
    golden!("chore-purge-namespace-v1.bin", job(Task::PurgeNamespace("nsAb12".into())));
    golden!("chore-orphan-children-v1.bin", job(Task::OrphanChildren(reference())));
    golden!("chore-revoke-lease-v1.bin", job(Task::RevokeLease(lease())));
    golden!("chore-revoke-prefix-v1.bin", job(Task::RevokePrefix(lease())));
    let erased = stored::EraseRecords { unknown_fields: None, names: vec!["a/b".into()], folders: vec!["c".into()] };
    golden!("chore-erase-records-v1.bin", job(Task::EraseRecords(erased)));
}

#[test]
fn settings_of_version_1() {
    let cors = stored::Cors {
        unknown_fields: None,
        origins: vec!["https://a.example".into()],
        headers: vec!["X-Vault-Token".into(), "X-Team".into()],
    };
    golden!("cors-v1.bin", cors);
    let header = stored::UiHeader { unknown_fields: None, name: "X-Frame-Options".into(), values: vec!["DENY".into(), "a, b".into()] };
    golden!("ui-headers-v1.bin", stored::UiHeaders { unknown_fields: None, headers: vec![header] });
    let device = stored::AuditDevice {
        unknown_fields: None,
        path: "file/".into(),
        kind: "file".into(),
        uuid: "uuid".into(),
        description: "all of it".into(),
        options: [("file_path".to_owned(), "/var/log/audit.log".to_owned())].into(),
        local: true,
    };
    let headers = [("x-forwarded-for".to_owned(), false), ("x-team".to_owned(), true)].into();
    golden!("audit-v1.bin", stored::AuditTable { unknown_fields: None, devices: vec![device], headers });
    golden!("policy-v1.bin", stored::Policy { text: "path \"kv/*\" { capabilities = [\"read\"] }".into(), ..Default::default() });
    let rules =
        stored::Policy { unknown_fields: None, text: "t".into(), rule_ids: vec![1 << 60, 2], rule_since_ms: vec![1_795_510_800_000, 3] };
    golden!("policy-rules-v1.bin", rules);
    let tracking =
        stored::UsageTracking { unknown_fields: None, since_ms: 1_795_510_800_000, day_ms: vec![1, 2], day_revisions: vec![3, 400] };
    golden!("usage-tracking-v1.bin", tracking);
    let part = stored::UsagePart {
        unknown_fields: None,
        things: vec![1, 1 << 60],
        last_minutes: vec![29_925_180, 2],
        counts: vec![3, 400],
        complete_since_ms: 5,
    };
    golden!("usage-part-v1.bin", part);
    golden!(
        "password-policy-v1.bin",
        stored::PasswordPolicy { unknown_fields: None, text: "length = 20\nrule \"charset\" { charset = \"abc\" }".into() }
    );
    let alert = stored::Alert {
        unknown_fields: None,
        rule: "mass-read".into(),
        subject: "identity userpass-ann".into(),
        severity: "warning".into(),
        opened_ms: 1_795_510_800_000,
        last_ms: 1_795_510_800_001,
        closed_ms: 1_795_510_800_002,
        happened: "30 secrets read in 15 min".into(),
        usual: "at most 3 secrets read".into(),
        entity_id: "entity".into(),
        accessor: "accessor".into(),
        raised_ms: 1_795_510_800_001,
    };
    golden!("alert-v1.bin", alert);
    let mute = stored::AlertMute {
        unknown_fields: None,
        rule: "mass-read".into(),
        subject: "identity backup".into(),
        until_ms: 1_795_510_800_000,
        reason: "nightly backup".into(),
        author: "userpass-ann".into(),
    };
    golden!("alert-mute-v1.bin", mute);
    let decoy = stored::Decoy {
        unknown_fields: None,
        path: "secret/data/admin".into(),
        accessor: "a".into(),
        token: 7,
        note: "wiki".into(),
        mount_uuid: "u".into(),
        name: "admin".into(),
    };
    golden!("decoy-v1.bin", decoy);
    let webhook = stored::Webhook {
        unknown_fields: None,
        url: "smtps://mail.example.com:465".into(),
        key: vec![7; 32],
        old_key: vec![8; 32],
        old_key_until_ms: 1_795_510_800_000,
        types: vec!["alert/*".into()],
        prefix: "sys/".into(),
        namespaces: vec!["team".into()],
        format: "slack".into(),
        routing_key: "r".into(),
        heartbeat_s: 60,
        from: "conclave@example.com".into(),
        to: vec!["ann@example.com".into()],
        username: "u".into(),
        password: "p".into(),
    };
    golden!("webhook-v1.bin", webhook);
    let places = stored::AlertPlaces { unknown_fields: None, places: vec![1, 1 << 60], days: vec![20_000, 20_001], full: true };
    let peaks = stored::AlertPeaks { unknown_fields: None, threshold: 1, amount: 1, days: vec![20_000], values: vec![300] };
    let pace = stored::AlertPace { unknown_fields: None, hours: 170, mean: 2.5, variance: 1.0, above: 0.5, below: 0.25 };
    let baseline = stored::AlertBaseline { hours: vec![1; 6], hours_since: 20_000, pace: Some(pace), ..stored::AlertBaseline::default() };
    golden!("alert-baseline-pace-v1.bin", baseline);
    let clients = stored::AlertPlaces { unknown_fields: None, places: vec![1], days: vec![20_000], full: false };
    let baseline = stored::AlertBaseline { clients: Some(clients), clients_since: 20_000, ..stored::AlertBaseline::default() };
    golden!("alert-baseline-clients-v1.bin", baseline);
    let baseline = stored::AlertBaseline {
        subject: "identity backup".into(),
        first_day: 20_000,
        last_ms: 1_795_510_800_000,
        areas: Some(places.clone()),
        networks: Some(places),
        peaks: vec![peaks],
        ..stored::AlertBaseline::default()
    };
    golden!("alert-baselines-v1.bin", stored::AlertBaselines { unknown_fields: None, subjects: vec![baseline] });
    let version = stored::Version {
        unknown_fields: None,
        version: "0.1.0".into(),
        source_date: "2026-11-24T00:00:00Z".into(),
        led_ms: 1_795_510_800_000,
    };
    golden!("versions-v1.bin", stored::Versions { unknown_fields: None, versions: vec![version] });
}

#[test]
fn mounts_namespaces_and_wrapped_answers_of_version_1() {
    let mount = stored::Mount {
        unknown_fields: None,
        path: "auth/up/".into(),
        kind: "userpass".into(),
        uuid: "uuid".into(),
        accessor: "auth_userpass_1234abcd".into(),
        description: "people".into(),
        options: [("version".to_owned(), "2".to_owned())].into(),
        lease_ttl_default_s: 3600,
        lease_ttl_max_s: 7200,
        listing_visibility: "unauth".into(),
        audit_non_hmac_request_keys: vec!["a".into()],
        audit_non_hmac_response_keys: vec!["b".into()],
        passthrough_request_headers: vec!["x-a".into()],
        allowed_response_headers: vec!["x-b".into()],
        token_type: "batch".into(),
        user_lockout: Some(stored::UserLockout {
            unknown_fields: None,
            threshold: 3,
            duration_s: 300,
            counter_reset_s: 600,
            disabled: true,
        }),
        // Off leaves no byte: the golden ones are those of the version before these fields.
        force_no_cache: false,
        allowed_managed_keys: Vec::new(),
        upgrading: false,
    };
    golden!("mounts-v1.bin", stored::MountTable { unknown_fields: None, mounts: vec![mount] });
    let moved = stored::Move { unknown_fields: None, id: "id".into(), from: "kv/".into(), to: "a/kv/".into() };
    golden!("moves-v1.bin", stored::Moves { unknown_fields: None, moves: vec![moved] });
    let namespace = stored::Namespace {
        unknown_fields: None,
        id: "nsAb12".into(),
        uuid: "uuid".into(),
        custom_metadata: [("a".to_owned(), "b".to_owned())].into(),
        tainted: true,
    };
    golden!("namespace-v1.bin", namespace);
    golden!("namespace-path-v1.bin", stored::NamespacePath { unknown_fields: None, path: "a/b".into() });
    let wrapped = |answer| stored::WrappedAnswer {
        unknown_fields: None,
        created_ms: 1_795_510_800_000,
        ttl_ms: 60_000,
        path: "kv/data/x".into(),
        warnings: vec!["mind".into()],
        answer: Some(answer),
    };
    golden!("wrapped-data-v1.bin", wrapped(Kept::Data(b"{}".to_vec())));
    golden!("wrapped-gone-v1.bin", wrapped(Kept::Gone(b"{}".to_vec())));
    let leased = stored::WrappedLeased {
        unknown_fields: None,
        data: b"{}".to_vec(),
        lease_id: "db/creds/a/1".into(),
        duration_ms: 3_600_000,
        renewable: true,
    };
    golden!("wrapped-leased-v1.bin", wrapped(Kept::Leased(leased)));
    let auth = stored::WrappedAuth {
        unknown_fields: None,
        client_token: b"hvs.text".to_vec(),
        accessor: "accessor".into(),
        policies: vec!["p".into()],
        metadata: [("a".to_owned(), "b".to_owned())].into(),
        ttl_ms: 3_600_000,
        renewable: true,
        batch: true,
        orphan: true,
        uses: 5,
        identity_policies: Vec::new(),
        entity_id: String::new(),
    };
    golden!("wrapped-auth-v1.bin", wrapped(Kept::Auth(auth)));
    let job =
        |task| stored::Chore { unknown_fields: None, task: Some(task), attempts: 3, last_error: "away".into(), due_ms: 1_795_510_800_000 };
    let gone = stored::GoneMount {
        unknown_fields: None,
        namespace_id: "nsAb12".into(),
        path: "auth/up/".into(),
        accessor: "auth_userpass_1234abcd".into(),
        after: "login/bob/h07".into(),
    };
    golden!("chore-end-mount-leases-v1.bin", job(Task::EndMountLeases(gone)));
    let mount = stored::MountReference { unknown_fields: None, namespace_id: "nsAb12".into(), uuid: "uuid".into() };
    golden!("chore-upgrade-mount-v1.bin", job(Task::UpgradeMount(mount)));
    let work =
        stored::BackendWork { unknown_fields: None, namespace_id: "nsAb12".into(), mount_uuid: "uuid".into(), id: "payments".into() };
    golden!("chore-run-backend-v1.bin", job(Task::RunBackend(work)));
    let reader = stored::SecretReader { unknown_fields: None, name: "approle shop".into(), version: 3, time_ms: 1_795_510_800_000 };
    golden!("secret-reader-v1.bin", reader);
}

#[test]
fn acts_on_the_keys_of_version_1() {
    let recipient = |name: &str, key: &[u8]| stored::ShareRecipient {
        unknown_fields: None,
        name: name.into(),
        key: key.to_vec(),
        fingerprint: "ab12".into(),
    };
    let rekey = stored::RekeyDetails {
        unknown_fields: None,
        shares: 2,
        threshold: 2,
        recipients: vec![recipient("Ada", b"age1ada"), recipient("Grace", b"age1grace")],
        backup: true,
    };
    golden!("rekey-details-v1.bin", rekey);
    let root = stored::GenerateRootDetails {
        unknown_fields: None,
        otp: "password".into(),
        recipient: b"age1ada".to_vec(),
        fingerprint: "ab12".into(),
    };
    golden!("generate-root-details-v1.bin", root);
    golden!("seal-change-v1.bin", stored::SealChange { unknown_fields: None, key_id: "2026".into(), remove: true });
    let share = stored::EncryptedShare { unknown_fields: None, fingerprint: "ab12".into(), message: vec![1, 2, 3] };
    golden!("shares-backup-v1.bin", stored::SharesBackup { unknown_fields: None, nonce: "nonce".into(), shares: vec![share] });
}

#[test]
fn indexes_of_values_of_version_1() {
    golden!("leak-key-v1.bin", stored::LeakKey { unknown_fields: None, seed: vec![7; 32], epoch: 2 });
    golden!("leak-progress-v1.bin", stored::LeakProgress { unknown_fields: None, revision: 9 });
    let index = stored::LeakIndex {
        unknown_fields: None,
        epoch: 2,
        generation: "ab12".into(),
        namespace_id: "root".into(),
        complete: true,
        after: "data/x".into(),
        values: 3,
        weak_values: 4,
        full: true,
    };
    golden!("leak-index-v1.bin", index);
    let (name, revision) = (String::from("data/0000000000000001/a"), 8);
    let record = stored::LeakRecord { unknown_fields: None, name: name.clone(), revision, fingerprints: vec![vec![7; 16]], weak_values: 1 };
    golden!("leak-record-v1.bin", record);
    golden!("leak-place-v1.bin", stored::LeakPlace { unknown_fields: None, name, revision, fields: vec!["db.key".into()] });
}
