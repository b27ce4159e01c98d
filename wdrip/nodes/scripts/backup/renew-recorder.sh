#!/bin/bash
# Gives the recorders of all masters a new credential.
publish_credential || fail "$NOT_IN_TIME" "etcd did not accept the recorders' credential"
