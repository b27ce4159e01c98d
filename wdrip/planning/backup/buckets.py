"""Warnings about the settings of a bucket that stores backups."""


def describe_public_access(bucket: str, acl: str) -> str:
    """Return a warning with its fix if the bucket is public; empty if it is private."""
    if acl == "private":
        return ""
    access = "read and change" if acl == "public-read-write" else "read"
    return (
        f"anyone on the internet may {access} bucket {bucket} (ACL {acl}), and with it the Secrets in "
        f"backups: `ossutil set-acl oss://{bucket} private -b`"
    )


def describe_versioning_costs(bucket: str, versioning: str) -> str:
    """Return a warning if versioning makes deleted backups cost money; empty without versioning."""
    if not versioning:
        return ""
    return (
        f"bucket {bucket} has versioning, so what wdrip deletes or writes again stays and is billed, unless "
        "a lifecycle rule for the prefix `wdrip/` deletes previous versions, e.g. after 7 days"
    )
