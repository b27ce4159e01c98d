"""Detects a bucket whose backups are public."""


def describe_public_access(bucket: str, acl: str) -> str:
    """Return a warning with its fix if the bucket is public; empty if it is private."""
    if acl == "private":
        return ""
    access = "read and change" if acl == "public-read-write" else "read"
    return (
        f"anyone on the internet may {access} bucket {bucket} (ACL {acl}), and with it the Secrets in "
        f"backups: `ossutil set-acl oss://{bucket} private -b`"
    )
