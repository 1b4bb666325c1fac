//! What a request is answered with.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use crypto::SecretBytes;
use futures::stream::BoxStream;
use proto::stored;
use serde_json::value::RawValue;
use types::Timestamp;

/// JSON text: an answer's data. A secret.
pub type Json = SecretBytes;

/// Text of JSON, from a value that serialises. Exact size, wiped when dropped.
pub fn json(value: &impl serde::Serialize) -> Json {
    /// Most answers fit, so the buffer does not grow.
    const USUAL_BYTES: usize = 1024;
    let mut text = Vec::with_capacity(USUAL_BYTES);
    serde_json::to_writer(&mut text, value).expect("maps with text keys and no failing serializer");
    SecretBytes::from(text)
}

/// An answer. Confidential: no `Debug`.
pub enum Answer {
    /// A JSON value.
    Data(Json),
    /// A JSON value that is good for a while.
    Leased(Json, Lease),
    /// A token, or what became of one.
    Auth(Box<Auth>),
    /// An answer that waits for who holds its token.
    Wrapped(Box<Wrapped>),
    /// As it is.
    Raw(Raw),
    /// Not JSON, and too large for memory.
    Stream(Download),
    /// Messages of a WebSocket: each piece is one. An empty piece keeps the connection alive.
    Messages(Pieces),
    /// Done; nothing to show.
    Done,
    /// Taken up, as clients expect of work that takes a while; nothing to show. It may be done already: the warnings say.
    Accepted,
    /// Nothing there.
    NotFound,
    /// Deleted or destroyed: what is left to say of it.
    Gone(Json),
    /// Parts of the request have failed: their errors are among the data.
    Partial {
        /// The HTTP status.
        status: u16,
        /// What was done, and what was not.
        data: Json,
    },
}

impl Answer {
    /// An object to show.
    pub fn data(value: &impl serde::Serialize) -> Answer {
        Answer::Data(json(value))
    }

    /// The names in a folder, as `keys`. An empty list is [`Answer::NotFound`], as in Vault.
    pub fn list(names: &[String]) -> Answer {
        #[derive(serde::Serialize)]
        struct Keys<'a> {
            keys: &'a [String],
        }
        if names.is_empty() {
            return Answer::NotFound;
        }
        // Its final size unless a name needs escapes: text that grows is copied again and again.
        let mut text = Vec::with_capacity(names.iter().map(|name| name.len() + 3).sum::<usize>() + 16);
        serde_json::to_writer(&mut text, &Keys { keys: names }).expect("texts serialise");
        Answer::Data(SecretBytes::from(text))
    }

    /// The names in a folder with a JSON value for each, as `keys` and `key_info`. An empty list is [`Answer::NotFound`].
    pub fn details(entries: &[(String, Json)]) -> Answer {
        // EXPOSE: the answer is made of it.
        fn raw(info: &Json) -> &RawValue {
            serde_json::from_slice(info.expose()).expect("a backend describes a name in JSON")
        }
        #[derive(serde::Serialize)]
        struct Details<'a> {
            key_info: BTreeMap<&'a str, &'a RawValue>,
            keys: Vec<&'a str>,
        }
        if entries.is_empty() {
            return Answer::NotFound;
        }
        Answer::data(&Details {
            key_info: entries.iter().map(|(name, info)| (name.as_str(), raw(info))).collect(),
            keys: entries.iter().map(|(name, _)| name.as_str()).collect(),
        })
    }
}

/// How long an answer is good.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lease {
    /// Empty when there is nothing to renew or revoke.
    pub id: String,
    /// From now on.
    pub duration: Duration,
    /// Whether it can be renewed.
    pub renewable: bool,
}

/// What the caller gets in place of a wrapped answer. Confidential: no `Debug`.
pub struct Wrapped {
    /// The text of the token that it waits for.
    pub token: SecretBytes,
    /// The token's accessor.
    pub accessor: String,
    /// How long it waits, from `created` on.
    pub ttl: Duration,
    /// When it was wrapped.
    pub created: Timestamp,
    /// The path that was asked, within its namespace.
    pub path: String,
    /// The accessor of the token or the secret id in the answer; empty when there is none.
    pub wrapped_accessor: String,
}

impl Wrapped {
    /// The member `wrap_info` of Vault's envelope. Exact size, wiped when dropped.
    pub fn json(&self) -> Json {
        #[derive(serde::Serialize)]
        struct Shown<'a> {
            token: &'a str,
            accessor: &'a str,
            ttl: u64,
            creation_time: String,
            creation_path: &'a str,
            #[serde(skip_serializing_if = "str::is_empty")]
            wrapped_accessor: &'a str,
        }
        crate::json(&Shown {
            // EXPOSE: the token goes to who asked for it.
            token: std::str::from_utf8(self.token.expose()).unwrap_or_default(),
            accessor: &self.accessor,
            ttl: self.ttl.as_secs(),
            creation_time: shown_time(self.created),
            creation_path: &self.path,
            wrapped_accessor: &self.wrapped_accessor,
        })
    }
}

/// A time as clients read it: RFC 3339, in UTC.
pub fn shown_time(at: Timestamp) -> String {
    i64::try_from(at.0).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok()).unwrap_or_default().to_string()
}

/// An answer without Vault's envelope.
pub struct Raw {
    /// The HTTP status.
    pub status: u16,
    /// Its media type.
    pub content_type: String,
    /// The body.
    pub body: SecretBytes,
    /// Further HTTP headers, with lower-case names.
    pub headers: Vec<(&'static str, String)>,
}

impl Raw {
    /// An answer with status 200.
    pub fn new(content_type: impl Into<String>, body: SecretBytes) -> Raw {
        Raw { status: 200, content_type: content_type.into(), body, headers: Vec::new() }
    }

    /// A JSON value.
    pub fn json(value: &impl serde::Serialize) -> Raw {
        Raw::new("application/json", json(value))
    }
}

/// An answer that is made while it is sent. An error in it means that it is not whole.
pub struct Download {
    /// Its media type.
    pub content_type: String,
    /// Under which name it may be kept.
    pub file_name: String,
    /// The body.
    pub body: Pieces,
}

/// A token that was created or renewed, as the answer shows it. Confidential: no `Debug`.
pub struct Auth {
    /// The token's text. Empty if the answer does not repeat it.
    pub client_token: SecretBytes,
    /// Stands for the token where its text would be too much.
    pub accessor: String,
    /// The token's own policies.
    pub policies: Vec<String>,
    /// Policies of its entity and of the entity's groups, sorted.
    pub identity_policies: Vec<String>,
    /// Who uses it; empty: nobody who is known.
    pub entity_id: String,
    /// For people and templates.
    pub metadata: BTreeMap<String, String>,
    /// From now on; zero: it never ends.
    pub ttl: Duration,
    /// Whether it can be renewed.
    pub renewable: bool,
    /// `service` or `batch`.
    pub is_batch: bool,
    /// Whether its end is no other token's.
    pub orphan: bool,
    /// Uses that are left; 0: as many as one likes.
    pub uses: u64,
    /// In place of a token: which second factors the login needs, as a JSON object.
    pub mfa_requirement: Option<Json>,
}

impl Auth {
    /// What the record says, with the token's text.
    pub fn of(client_token: SecretBytes, token: &stored::Token) -> Auth {
        Auth {
            client_token,
            accessor: token.accessor.clone(),
            policies: token.policies.clone(),
            identity_policies: Vec::new(),
            entity_id: token.identity.as_ref().map(|identity| identity.entity_id.clone()).unwrap_or_default(),
            metadata: token.meta.clone().into_iter().collect(),
            ttl: Duration::from_millis(token.ttl_ms),
            renewable: token.renewable,
            is_batch: token.batch,
            orphan: token.orphan,
            uses: token.uses_left,
            mfa_requirement: None,
        }
    }

    /// No token yet: the login needs second factors.
    pub fn pending(requirement: Json) -> Auth {
        Auth { mfa_requirement: Some(requirement), ..Auth::of(SecretBytes::from(Vec::new()), &stored::Token::default()) }
    }

    /// The member `auth` of Vault's envelope. Exact size, wiped when dropped.
    pub fn json(&self) -> Json {
        #[derive(serde::Serialize)]
        struct Shown<'a> {
            client_token: &'a str,
            accessor: &'a str,
            policies: Option<&'a [String]>,
            token_policies: Option<&'a [String]>,
            identity_policies: Option<&'a [String]>,
            metadata: Option<&'a BTreeMap<String, String>>,
            lease_duration: u64,
            renewable: bool,
            entity_id: &'a str,
            token_type: &'static str,
            orphan: bool,
            mfa_requirement: Option<&'a RawValue>,
            num_uses: u64,
        }
        let mut policies = [&self.policies[..], &self.identity_policies].concat();
        policies.sort();
        policies.dedup();
        // EXPOSE: the answer to the login contains the token.
        let requirement = |text: &Json| serde_json::from_slice::<Box<RawValue>>(text.expose()).expect("a requirement is JSON");
        let requirement = self.mfa_requirement.as_ref().map(requirement);
        let is_token = requirement.is_none();
        crate::json(&Shown {
            // EXPOSE: the token goes to who asked for it.
            client_token: std::str::from_utf8(self.client_token.expose()).unwrap_or_default(),
            accessor: &self.accessor,
            policies: Some(&policies[..]).filter(|_| is_token),
            token_policies: Some(&self.policies[..]).filter(|_| is_token),
            identity_policies: Some(&self.identity_policies[..]).filter(|policies| !policies.is_empty()),
            metadata: if self.metadata.is_empty() { None } else { Some(&self.metadata) },
            lease_duration: self.ttl.as_secs(),
            renewable: self.renewable,
            entity_id: &self.entity_id,
            token_type: match self.is_batch {
                _ if !is_token => "default",
                true => "batch",
                false => "service",
            },
            orphan: self.orphan,
            mfa_requirement: requirement.as_deref(),
            num_uses: self.uses,
        })
    }
}

/// Bytes that come piece by piece, and are taken once, by whom they are for. Confidential: no `Debug`.
pub struct Pieces {
    stream: Mutex<Option<BoxStream<'static, std::io::Result<Bytes>>>>,
    /// What was made of them, for who plans again.
    made: Mutex<Option<Arc<dyn Any + Send + Sync>>>,
}

impl Pieces {
    /// Those of a stream.
    pub fn new(pieces: BoxStream<'static, std::io::Result<Bytes>>) -> Pieces {
        Pieces { stream: Mutex::new(Some(pieces)), made: Mutex::new(None) }
    }

    /// The pieces; `None` when somebody has taken them.
    pub fn take(&self) -> Option<BoxStream<'static, std::io::Result<Bytes>>> {
        self.stream.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Keeps what was made of them for as long as the request lives.
    pub fn keep(&self, made: Arc<dyn Any + Send + Sync>) {
        *self.made.lock().unwrap_or_else(PoisonError::into_inner) = Some(made);
    }

    /// What was kept, if it is of this type.
    pub fn kept<T: Any + Send + Sync>(&self) -> Option<Arc<T>> {
        self.made.lock().unwrap_or_else(PoisonError::into_inner).clone()?.downcast().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_are_keys_in_their_order_and_a_value_for_each() {
        let entry = |name: &str, info: &str| (name.to_owned(), SecretBytes::from(info.as_bytes().to_vec()));
        let Answer::Data(answer) = Answer::details(&[entry("b", r#"{"n":1.0}"#), entry("a/", "{}")]) else { panic!("no data") };
        assert_eq!(answer.expose(), br#"{"key_info":{"a/":{},"b":{"n":1.0}},"keys":["b","a/"]}"#);
        assert!(matches!(Answer::details(&[]), Answer::NotFound));
    }
}
