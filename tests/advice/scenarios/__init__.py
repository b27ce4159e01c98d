"""Which tests carry out the advice of which messages.

A key is a source file and a command or flag. Its value is how often the file's messages advise it, and the
tests that produce such a message, run the command, and check that it helps.

`MENTIONS` has the same keys. Its value is how often the file names the command without advising it, and why
that is no advice.
"""

from tests.advice.scenarios import changes, creates, flags, keys, nodes, recoveries, rotations

_SUBJECTS = (changes, creates, flags, keys, nodes, recoveries, rotations)

SCENARIOS = [scenario for subject in _SUBJECTS for scenario in subject.SCENARIOS.items()]
MENTIONS = [mention for subject in _SUBJECTS for mention in getattr(subject, "MENTIONS", {}).items()]
