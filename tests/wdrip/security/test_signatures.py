"""The format of a document's signature, which every later version must still verify."""

import hashlib
import hmac

from wdrip.security.key_file import MasterKey
from wdrip.security.signatures import open_document, remove_signature, sign_document

KEY, OTHER = MasterKey(bytes(32)), MasterKey(bytes([1]) * 32)
LOCATION = "wdrip/clusters/prod.json"
DOCUMENT = '{\n  "name": "生产"\n}'.encode()


def test_the_signature_is_the_last_field_and_covers_the_location_and_the_content():
    signing_key = hmac.digest(KEY.key, b"wdrip-document-1", hashlib.sha256)
    digest = hmac.digest(signing_key, f"{LOCATION}\n".encode() + DOCUMENT, hashlib.sha256).hex()
    stored = f'{{\n  "name": "生产",\n  "signature": "66687aadf862bd77:{digest}"\n}}'.encode()
    assert sign_document(DOCUMENT, KEY, LOCATION) == stored
    assert open_document(stored, KEY, LOCATION) == remove_signature(stored) == DOCUMENT
    assert open_document(stored, OTHER, LOCATION) is None


def test_each_key_of_the_file_verifies_a_document_alone():
    stored = sign_document(DOCUMENT, KEY.with_key(OTHER), LOCATION)
    assert [open_document(stored, key, LOCATION) for key in (KEY, OTHER)] == [DOCUMENT, DOCUMENT]
