from wdrip.models.config.manifests import *

MOST_BYTES = MAX_BYTES
packed = pack_manifests
unpacked = unpack_manifests
