from wdrip.models.base.renamed import alias_members
from wdrip.models.config.manifests import *

MOST_BYTES = MAX_BYTES
packed = pack_manifests
unpacked = unpack_manifests

alias_members(Manifest, in_words="description")
