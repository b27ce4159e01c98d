"""Decides what a recovered cluster's record says about its credentials, and what the restored data needs."""

from datetime import datetime

from wdrip.models.change_state.change import (
    PUBLISH_CREDENTIALS,
    REWRITE_SECRETS,
    UPDATE_CREDENTIALS,
    ChangeStage,
)
from wdrip.models.change_state.rotation import Rotation, RotationPhase, Trust
from wdrip.models.cluster.record import ClusterRecord


def recovered_rotation(record: ClusterRecord, trust: Trust, now: datetime, *, in_place: bool) -> Rotation:
    """Return the rotation of a cluster that is recovered with secrets in the state `trust`."""
    if record.rotation and record.rotation.trust.serial == trust.serial:
        return record.rotation
    old, new = sorted((trust.issuer, trust.other or trust.issuer - 1))
    # From Starting, a rotation can be both continued and stopped.
    phase = RotationPhase.COMPLETED if trust.other is None else RotationPhase.STARTING
    # With another cluster's backup, all machines and pods are new, so none has former credentials.
    settled = None if in_place else record.created
    return Rotation(phase=phase, since=now, old=old, new=new, trust=trust, settled=settled, published=settled)


def list_credential_stages(
    record: ClusterRecord, rotation: Rotation, at_backup: ClusterRecord, *, has_same_keys: bool
) -> tuple[ChangeStage, ...]:
    """Return the stages that bring the machines and the restored objects to `rotation.trust`.

    has_same_keys: the backup has exactly the CAs and keys of the recovered cluster.
    """
    was_pending = at_backup.change is not None and any(
        stage.kind is PUBLISH_CREDENTIALS.kind for stage in at_backup.change.remaining
    )
    is_at_rest = all(
        one is None or (one.settled and not one.unfinished) for one in (rotation, at_backup.rotation)
    )
    if has_same_keys and is_at_rest and not was_pending:
        return ()
    # With the trust in it, `wdrip certificates rotate` can repeat this change if it stops.
    update = UPDATE_CREDENTIALS.model_copy(update={"trust": rotation.trust})
    rewrite = [REWRITE_SECRETS] if record.config.kubernetes.encrypt_secrets else []
    return (update, PUBLISH_CREDENTIALS, *rewrite)
