"""Which fields of a manifest give way to the edits that an object's `managedFields` record."""

from wdrip.planning.change.inherited_objects import keep_edits, list_changed_fields


def merge(manifest, live, fields, minor_version=37):
    metadata = {"managedFields": [{"manager": "kubectl-edit", "fieldsV1": fields}]}
    return keep_edits(manifest, live | {"metadata": metadata}, "wdrip-manifests", minor_version)


def test_the_items_of_a_list_are_matched_by_their_keys():
    def service(*ports):
        return {"kind": "Service", "spec": {"ports": list(ports)}}

    udp = {"port": 53, "protocol": "UDP", "targetPort": 1}
    live = service({"port": 53, "protocol": "TCP", "targetPort": 2}, udp | {"targetPort": 3})
    fields = {"f:spec": {"f:ports": {'k:{"port":53,"protocol":"TCP"}': {".": {}, "f:targetPort": {}}}}}
    merged, kept = merge(service(udp, {"port": 53, "targetPort": 1}), live, fields)
    assert merged == service(udp, {"port": 53, "targetPort": 2})
    assert kept == ("spec.ports[1].targetPort",)


def test_string_data_does_not_overwrite_an_edited_password():
    manifest = {"kind": "Secret", "stringData": {"password": "old", "user": "new"}}
    live = {"data": {"password": "bmV3", "user": "b2xk"}}
    merged, kept = merge(manifest, live, {"f:data": {"f:password": {}}})
    assert merged == {"kind": "Secret", "data": {"password": "bmV3", "user": "bmV3"}}
    assert kept == ("data.password",)
    assert "stringData" in manifest


def test_a_node_pool_keeps_its_size_on_kubernetes_1_20():
    manifest, live = ({"kind": "NodePool", "spec": {"infra": {"desiredCapacity": size}}} for size in (1, 9))
    assert merge(manifest, live, {}, 20) == (live, ("spec.infra.desiredCapacity",))


def test_the_fields_that_the_server_writes_are_not_listed_as_changed():
    before, after = (
        {"metadata": {"generation": n}, "spec": {"containers": [{"name": "a", "image": n}]}, "status": n}
        for n in (1, 2)
    )
    assert list(list_changed_fields(before, after)) == ["spec.containers[0].image"]
