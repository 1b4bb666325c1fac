//! Base64 in requests (RFC 4648), read as Vault and OpenBao read it.

use std::borrow::Cow;

use base64::engine::DecodePaddingMode;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig};
use base64::{DecodeError, Engine as _, alphabet};
use crypto::Zeroizing;

use crate::Error;

/// As Go's decoder, which the peers have: the last bits may be anything.
const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true);
const DECODER: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, LENIENT);
const URL_DECODER: GeneralPurpose =
    GeneralPurpose::new(&alphabet::URL_SAFE, LENIENT.with_decode_padding_mode(DecodePaddingMode::RequireNone));

/// Line breaks, which command-line tools add, mean nothing.
fn without_breaks(text: &str) -> Cow<'_, str> {
    // Bytes are compared, which is much faster than characters.
    let has_breaks = b"\r\n".iter().any(|byte| text.as_bytes().contains(byte));
    if has_breaks { Cow::Owned(text.replace(['\r', '\n'], "")) } else { Cow::Borrowed(text) }
}

/// Decodes base64.
///
/// # Errors
/// [`Error::Invalid`] says where it is wrong, and nothing of the content.
pub fn decode(text: &str) -> Result<Zeroizing<Vec<u8>>, Error> {
    if text.is_empty() {
        // As most contexts and associated data are.
        return Ok(Zeroizing::default());
    }
    // Few texts have line breaks.
    let decoded = DECODER.decode(text).or_else(|_| DECODER.decode(&*without_breaks(text))).map(Zeroizing::new);
    decoded.map_err(|error| {
        let at = match error {
            DecodeError::InvalidByte(at, _) | DecodeError::InvalidLastSymbol(at, _) => at,
            DecodeError::InvalidLength(_) | DecodeError::InvalidPadding => text.len(),
        };
        Error::Invalid(format!("illegal base64 data at input byte {at}"))
    })
}

/// Decodes base64 for URLs, without padding.
pub fn decode_url(text: &str) -> Option<Vec<u8>> {
    URL_DECODER.decode(&*without_breaks(text)).ok()
}
