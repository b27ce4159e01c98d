"""The gateway's answers to calls without a valid signature, with the codes and messages of the real one."""

from localcloud.core.errors import ApiError


def access_key_not_found() -> ApiError:
    return ApiError(404, "InvalidAccessKeyId.NotFound", "Specified access key is not found.")


def signature_mismatch(string_to_sign: str) -> ApiError:
    return ApiError(
        400,
        "SignatureDoesNotMatch",
        f"Specified signature is not matched with our calculation. server string to sign is:{string_to_sign}",
    )


def incomplete_signature(why: str) -> ApiError:
    return ApiError(
        400, "IncompleteSignature", f"The request signature does not conform to Aliyun standards. {why}"
    )


def time_expired() -> ApiError:
    return ApiError(400, "InvalidTimeStamp.Expired", "Specified time stamp or date value is expired.")


def time_malformed() -> ApiError:
    """The request's time is not `yyyy-MM-ddTHH:mm:ssZ`."""
    return ApiError(
        400, "InvalidTimeStamp.Format", "Specified time stamp or date value is not well formatted."
    )


def nonce_used() -> ApiError:
    return ApiError(400, "SignatureNonceUsed", "Specified signature nonce was used already.")


def unsupported_algorithm(name: str) -> ApiError:
    return ApiError(400, "InvalidSignatureMethod", f"Specified signature method {name} is not valid.")


def security_token_unknown() -> ApiError:
    """Return the error for a security token that was not issued with the request's key."""
    return ApiError(
        400,
        "InvalidSecurityToken.MismatchWithAccessKey",
        "Specified SecurityToken mismatch with the AccessKey.",
    )


def security_token_missing() -> ApiError:
    return ApiError(400, "MissingSecurityToken", "SecurityToken is mandatory for this action.")


def security_token_expired() -> ApiError:
    return ApiError(400, "InvalidSecurityToken.Expired", "Specified SecurityToken is expired.")
