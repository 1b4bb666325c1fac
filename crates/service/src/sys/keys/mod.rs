//! Acts on the cluster's keys: rotation of the keyring, rekey, a new root token, other seals, sealing itself.
//!
//! Always: an act that takes a quorum is started and cancelled by a token with sudo, or by who brings one of the cluster's shares; never by a
//! stranger. What changes the keys is carried out by the barrier in one batch; here is only what is asked and answered. A share goes to the
//! barrier and nowhere else; wrong ones are counted by the address they come from, so that nobody can keep a node busy with them, and right
//! ones are always taken.

mod generate_root;
mod rekey;
mod rotate;
mod seals;

use std::marker::PhantomData;

use backend::route::{Field, FieldKind};
use backend::{Answer, Body, Error, Fields, OptionalParameter, Outcome, ParameterGroup};
use barrier::{Act, ActError, AttemptStatus, Barrier, CommitError, ShareError, SplitStatus};
use crypto::{Share, Zeroizing};
use serde_json::{Map, Value, json};
use types::Timestamp;
use types::capability::Verb;
use uuid::Uuid;

pub(crate) use seals::is_to_seal;
pub use seals::shown_split;

use crate::outcome::{Scope, SystemRoute};
use crate::refused_shares::ShareTextError;
use crate::token;

/// The routes of all files.
pub(super) const TABLES: &[&[SystemRoute]] = &[rotate::ROUTES, rekey::ROUTES, generate_root::ROUTES, seals::ROUTES];

/// What is told to who may not start or cancel an act.
pub(crate) const SUDO_OR_SHARE: &str = "permission denied (this takes a token whose policies grant sudo on this path or, in place of it, one of \
                                        the cluster's shares as 'share' in the body)";

/// How a holder is named who started or cancelled an attempt, and how a caller with a token is.
const HOLDER_OF_SHARE: &str = "the holder of share ";
const ACCESSOR: &str = " (accessor ";

/// Refuses to wrap the answer of an operation that acts by itself. New shares would be stored in the cluster that they open, and a caller
/// without a token would be refused only after the operation.
pub(super) fn refuse_wrapping(scope: &Scope<'_>) -> Result<(), Error> {
    if scope.request.wrap_ttl.is_some() && scope.request.verb != Verb::Read {
        return Err(Error::Invalid("this answer cannot be wrapped (leave out X-Vault-Wrap-TTL)".into()));
    }
    Ok(())
}

/// The share that a body brings in place of a token.
fn brought_share(body: &Body) -> Option<Zeroizing<String>> {
    let fields = body.fields().ok()?;
    let share = |name: &str| fields.secret(name).ok().flatten().filter(|share| !share.is_empty());
    share("share").or_else(|| share("key"))
}

/// Whether a body brings a share in place of a token. It still has to be checked.
pub(crate) fn brings_share(body: &Body) -> bool {
    brought_share(body).is_some()
}

fn barrier<'a>(scope: &'a Scope<'_>) -> Result<&'a Barrier, Error> {
    refuse_wrapping(scope)?;
    scope.store.keys().ok_or_else(|| Error::Invalid("this server has no keys that could be changed".into()))
}

/// Who starts or ends an act, on a route for callers with sudo or a share: the holder of the share in the request or, without one, the
/// caller. The pipeline has checked that it has sudo.
async fn authorised(scope: &Scope<'_>, barrier: &Barrier) -> Result<String, Error> {
    match brought_share(&scope.request.body) {
        Some(text) => {
            let share = parse_share(scope, "share", &text)?;
            let known = counted(scope, barrier.know_share(&share).await.map_err(ActError::Share))?;
            if known.is_next {
                return Err(Error::Forbidden("this share is not in force yet (use one of the old ones)".into()));
            }
            let name = if known.holder.is_empty() { String::new() } else { format!(", {}", known.holder) };
            Ok(format!("{HOLDER_OF_SHARE}{}{name}", known.number))
        }
        None if scope.caller_policy.is_some() => caller_name(scope),
        None => Err(Error::Denied),
    }
}

/// The caller, as the journal and other operators are told.
fn caller_name(scope: &Scope<'_>) -> Result<String, Error> {
    let token = &scope.caller()?.token;
    Ok(format!("{}{ACCESSOR}{})", token.display_name, token.accessor))
}

fn parse_share(scope: &Scope<'_>, field: &str, text: &str) -> Result<Share, Error> {
    let from = scope.request.remote.map(|remote| remote.ip());
    scope.refused_shares.read(text, barrier(scope)?, from, scope.now).map_err(|error| match error {
        ShareTextError::Malformed(error) => Error::Invalid(format!("'{field}' is no share: {error}")),
        ShareTextError::TooMany(error) => Error::TooMany(error.to_string()),
    })
}

/// Counts a share that was refused.
fn counted<T>(scope: &Scope<'_>, done: Result<T, ActError>) -> Result<T, Error> {
    if let Err(ActError::Share(error)) = &done
        && is_share_refused(error)
    {
        scope.refused_shares.count(scope.request.remote.map(|remote| remote.ip()), scope.now);
    }
    done.map_err(of_act)
}

/// Whether a share was refused for what it is, so that whoever sends many such is made to wait.
pub fn is_share_refused(error: &ShareError) -> bool {
    match error {
        ShareError::OtherCluster { .. }
        | ShareError::OtherSplit { .. }
        | ShareError::WrongSplit { .. }
        | ShareError::Repeated { .. }
        | ShareError::Malformed(_)
        | ShareError::Refused(_) => true,
        ShareError::NotInitialized
        | ShareError::NoRecordsYet
        | ShareError::Unseal(_)
        | ShareError::Keyring(_)
        | ShareError::UnknownPurpose
        | ShareError::SealedMeanwhile
        | ShareError::ResetMeanwhile
        | ShareError::SnapshotChanged
        | ShareError::CannotLeaveOut(_)
        | ShareError::NoMember(_)
        | ShareError::Record(_)
        | ShareError::NoCoordinator
        | ShareError::NoCoordinatorForAct => false,
    }
}

/// A share for an attempt, and the attempt's nonce.
struct Entry {
    key: Zeroizing<String>,
    nonce: Uuid,
}

impl ParameterGroup for Entry {
    const FIELDS: &'static [Field] = &[
        Field::required("key", FieldKind::Text, "The share, in hex or base64."),
        Field::required("nonce", FieldKind::Text, "The attempt's nonce."),
    ];

    fn read(fields: &Fields<'_>) -> Result<Entry, Error> {
        let missing = |text: &str| Error::Invalid(text.into());
        let key = fields.secret("key")?.filter(|key| !key.is_empty());
        let key = key.ok_or_else(|| missing("'key' must be specified in request body as JSON"))?;
        let nonce = Nonce::read_optional(fields, "nonce")?.ok_or_else(|| missing("missing required field 'nonce'"))?;
        Ok(Entry { key, nonce: nonce.0 })
    }
}

impl Entry {
    fn share(&self, scope: &Scope<'_>) -> Result<Share, Error> {
        parse_share(scope, "key", &self.key)
    }
}

struct Nonce(Uuid);

impl OptionalParameter for Nonce {
    const KIND: FieldKind = FieldKind::Text;

    fn read_optional(fields: &Fields<'_>, name: &'static str) -> Result<Option<Nonce>, Error> {
        // A text that is not a nonce is not that of the attempt.
        let parse = |text: &str| text.parse().map(Nonce).map_err(|_| of_act(ActError::OtherNonce));
        fields.text(name)?.filter(|text| !text.is_empty()).map(parse).transpose()
    }
}

backend::parameter_group! {
    /// The attempt that a request cancels or restarts.
    struct Ended {
        /// One of the cluster's shares, as proof in place of a token. It is not counted.
        body share: PhantomData<Zeroizing<String>>,
        /// The attempt's nonce. By default, whichever attempt is in progress.
        body nonce: Option<Nonce>,
    }
}

impl Ended {
    fn nonce(&self) -> Option<Uuid> {
        self.nonce.as_ref().map(|nonce| nonce.0)
    }

    /// Cancels the attempt at `act`.
    async fn cancel(&self, scope: &Scope<'_>, act: Act) -> Result<Outcome, Error> {
        let barrier = barrier(scope)?;
        let who = authorised(scope, barrier).await?;
        barrier.cancel_attempt(act, self.nonce(), &who).await.map_err(of_act)?;
        Ok(Outcome::answer(Answer::Done))
    }
}

fn of_act(error: ActError) -> Error {
    match error {
        ActError::Share(error) => of_share(&error),
        ActError::Access(error) => error.into(),
        ActError::View(error) => error.into(),
        ActError::NoLeader => Error::NoLeader,
        ActError::DiskFull => Error::DiskFull,
        ActError::FeatureLevel(error) => CommitError::FeatureLevel(error).into(),
        ActError::Indeterminate(why) => CommitError::Indeterminate(why).into(),
        ActError::Keyring(_) | ActError::Record(_) => Error::internal(&error),
        ActError::KeysNotHere => Error::Unavailable(error.to_string()),
        // Not 503, which promises that nothing was changed: the share has counted.
        ActError::Seal(error) if error.is_temporary() => {
            Error::Invalid(format!("{error} (the shares are kept: enter the last one again when the seal answers)"))
        }
        ActError::UnderWay { .. }
        | ActError::NotUnderWay { .. }
        | ActError::OtherNonce
        | ActError::Cancelled { .. }
        | ActError::Verifying
        | ActError::NotVerifying
        | ActError::Stale(_)
        | ActError::NoStaticKey { .. }
        | ActError::UnknownStaticKey { .. }
        | ActError::Seal(_)
        | ActError::UnknownKind { .. }
        | ActError::TooManySeals { .. }
        | ActError::DetailsTooLarge
        | ActError::Conflict => Error::Invalid(error.to_string()),
    }
}

fn of_share(error: &ShareError) -> Error {
    match error {
        ShareError::NotInitialized
        | ShareError::OtherCluster { .. }
        | ShareError::OtherSplit { .. }
        | ShareError::WrongSplit { .. }
        | ShareError::Repeated { .. }
        | ShareError::Malformed(_)
        | ShareError::UnknownPurpose
        | ShareError::SealedMeanwhile
        | ShareError::ResetMeanwhile
        | ShareError::SnapshotChanged
        | ShareError::CannotLeaveOut(_)
        | ShareError::NoMember(_)
        | ShareError::Refused(_) => Error::Invalid(error.to_string()),
        ShareError::NoRecordsYet | ShareError::NoCoordinator | ShareError::NoCoordinatorForAct => Error::Unavailable(error.to_string()),
        ShareError::Unseal(_) | ShareError::Keyring(_) | ShareError::Record(_) => Error::internal(error),
    }
}

fn shown_time(at: Timestamp) -> String {
    token::time(at.0)
}

/// Whether the caller may see who takes part: with a token of the root namespace, to which the keys belong.
fn is_told(scope: &Scope<'_>) -> bool {
    scope.caller.as_ref().is_some_and(|caller| caller.namespace.is_root())
}

/// Who started an attempt, when, and which one was cancelled shortly before it: for everybody who is asked for a share, so that it goes to the
/// attempt that its holder has in mind. Strangers are told no names.
fn start_of(status: &AttemptStatus, is_told: bool) -> Map<String, Value> {
    let who = |by: &str| if is_told { by.to_owned() } else { without_name(by).to_owned() };
    let mut fields = Map::new();
    fields.insert("started_by".to_owned(), json!(who(&status.attempt.started_by)));
    fields.insert("started_time".to_owned(), json!(shown_time(status.attempt.started)));
    if let Some(cancelled) = &status.cancelled_before {
        let shown = json!({
            "started_by": who(&cancelled.started_by),
            "cancelled_by": who(&cancelled.cancelled_by),
            "cancelled_time": shown_time(cancelled.cancelled),
        });
        fields.insert("cancelled_before".to_owned(), shown);
    }
    fields
}

/// What [`authorised`] has answered, without the names in it.
fn without_name(by: &str) -> &str {
    match by.split_once(", ").map_or(by, |(number, _)| number) {
        holder if holder.starts_with(HOLDER_OF_SHARE) && !by.contains(ACCESSOR) => holder,
        _ => "somebody with a token",
    }
}

/// What to do when the progress stands at a quorum.
fn warnings_of(status: &AttemptStatus) -> Vec<String> {
    let text = "enough shares were entered, and the result is being sent to the holder of the last one; if this status does not change, the \
                connection was lost or a seal is unavailable: enter any of the shares again to receive the result";
    if status.has_quorum() { vec![text.to_owned()] } else { Vec::new() }
}

/// The state of an attempt, as `shown`.
fn state_of(shown: &impl serde::Serialize, status: &AttemptStatus) -> Outcome {
    Outcome { warnings: warnings_of(status), ..Outcome::data(shown) }
}

/// Adds who has come: for a caller that has a token or has just brought a share, not for strangers.
fn tell_people(shown: &mut Value, status: &AttemptStatus) {
    let split = match (&status.attempt.verification_nonce, &status.next) {
        (Some(_), Some(next)) => next,
        _ => &status.split,
    };
    shown["holders_present"] = json!(holders(split, |number| status.entered.contains(&number)));
    shown["holders_missing"] = json!(holders(split, |number| !status.entered.contains(&number)));
}

/// The names of those holders whose number fits; the nameless are left out.
fn holders(split: &SplitStatus, fits: impl Fn(u8) -> bool) -> Vec<&str> {
    let numbered = (1..=u8::MAX).zip(&split.holders);
    numbered.filter(|(number, known)| fits(*number) && !known.holder.name.is_empty()).map(|(_, known)| known.holder.name.as_str()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strangers_learn_which_share_started_an_attempt_and_no_name() {
        for (by, want) in [
            ("the holder of share 2, Grace", "the holder of share 2"),
            ("the holder of share 12", "the holder of share 12"),
            ("token-ops (accessor abc)", "somebody with a token"),
            ("the holder of share 1, Ada (accessor abc)", "somebody with a token"),
            ("", "somebody with a token"),
        ] {
            assert_eq!(without_name(by), want, "{by}");
        }
    }

    #[test]
    fn a_share_in_the_body_is_found_and_nothing_else_is_taken_for_one() {
        for (body, found) in [
            (r#"{"share":"AA"}"#, Some("AA")),
            (r#"{"key":"BB","nonce":"n"}"#, Some("BB")),
            (r#"{"share":"AA","key":"BB"}"#, Some("AA")),
            (r#"{"share":""}"#, None),
            (r#"{"share":null,"secret_shares":5}"#, None),
            (r#"{"share":["AA"]}"#, None),
            (r#"{"share":"AA","share":"BB"}"#, None),
            ("", None),
            ("{", None),
        ] {
            let brought = brought_share(&Body::new(body.as_bytes().to_vec().into()));
            assert_eq!(brought.as_deref().map(String::as_str), found, "{body}");
        }
    }
}
