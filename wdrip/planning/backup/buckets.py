"""What is wrong with the settings of a bucket that has backups."""


def describe_public_access(bucket: str, acl: str) -> str:
    """Who else may read the bucket, with the remedy; empty when it is private."""
    if acl == "private":
        return ""
    may = "read and change" if acl == "public-read-write" else "read"
    return (
        f"anyone on the internet may {may} bucket {bucket} (ACL {acl}), and with it the Secrets in backups: "
        f"`ossutil set-acl oss://{bucket} private -b`"
    )


def describe_versioning_costs(bucket: str, versioning: str) -> str:
    """What versioning makes of deleted backups, with the remedy; empty without versioning."""
    if not versioning:
        return ""
    return (
        f"bucket {bucket} has versioning, so what wdrip deletes or writes again stays and is billed, unless "
        "a lifecycle rule for the prefix `wdrip/` deletes previous versions, e.g. after 7 days"
    )
