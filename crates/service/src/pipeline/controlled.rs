//! What a control group must approve: it waits, or is carried out because it has waited.

use backend::{Answer, Error};
use futures::future::BoxFuture;

use super::{Learned, Service};
use crate::control_groups::{ALONE, Control, HoldForApproval, NEEDS_APPROVAL, PendingRequest, factors};
use crate::mount::Mount;
use crate::permit::{CallerPolicy, Permit};
use crate::policy::decision::{Denial, Question};
use crate::records::Records;
use crate::request::Request;

/// What becomes of a request that a control group must approve.
pub(super) enum Controlled {
    /// It was approved, and is carried out.
    Approved(Permit),
    /// It is kept until it is approved.
    Waits(Permit, HoldForApproval),
}

/// Judges a request that only a control group stands against.
pub(super) fn permit<'a>(
    records: &Records,
    policy: &'a CallerPolicy,
    question: &'a Question<'a>,
    kept: Option<&'a Question<'a>>,
    control: &Control,
    mount: Option<&Mount>,
) -> Result<Controlled, Error> {
    let permit = policy.permit_approved(question).map_err(|_| Error::Denied)?;
    if let Some(Err(Denial { rule: Some(_), .. })) = kept.map(|kept| policy.permit_approved(kept)) {
        return Err(Error::Denied);
    }
    let (factors, ttl) = factors(records, policy, [Some(question), kept].into_iter().flatten())?;
    match control {
        Control::Approved(waiting) if !mount.is_some_and(|mount| waiting.is_for(mount)) => {
            Err(Error::Invalid("another mount is at this path since the request was sent (send it again)".into()))
        }
        Control::Approved(waiting) if waiting.is_approved(records, &factors)? => Ok(Controlled::Approved(permit)),
        Control::Approved(_) => Err(Error::Invalid(NEEDS_APPROVAL.into())),
        Control::Wait => Ok(Controlled::Waits(permit, HoldForApproval { factors, ttl })),
        Control::Refuse => Err(Error::Forbidden(ALONE.into())),
    }
}

impl Service {
    /// Carries out a request that has waited, as if its caller sent it now from where it is unwrapped.
    pub(super) fn execute_approved<'a>(
        &'a self,
        unwrapping: &'a Request,
        waiting: Box<PendingRequest>,
        warnings: &'a mut Vec<String>,
    ) -> BoxFuture<'a, Result<Answer, Error>> {
        Box::pin(async move {
            let mut request = waiting.request(unwrapping)?;
            self.try_handle(&mut request, Control::Approved(waiting), warnings, &mut Learned::default()).await
        })
    }
}
