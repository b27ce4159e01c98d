"""Mirrors and certificate authorities of container image registries."""

import re
from typing import Annotated, Self

from pydantic import AfterValidator, Field, model_validator

from wdrip.models.base.files.characters import OR_TAG, Cause
from wdrip.models.base.files.shapes import Suspicious
from wdrip.models.base.parsing import StoredDocument, field_error
from wdrip.models.config import spellings

_HOST = r"[a-z0-9]([a-z0-9.-]{0,240}[a-z0-9])?(:[1-9][0-9]{0,4})?"
_MIRROR = re.compile(rf"https?://{_HOST}(/[A-Za-z0-9._-]+)*")
_CERTIFICATES = re.compile(r"(\s*-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----)+\s*")
_DOCKER_HUB = ("registry-1.docker.io", "index.docker.io", "registry.hub.docker.com", "hub.docker.com")


def _find_host_mistake(host: str) -> Cause | None:
    if host.removesuffix(":443") in _DOCKER_HUB or host == "docker.io:443":
        problem = "does not apply to images such as `nginx` or `docker.io/library/nginx`"
        return problem, f"write docker.io{OR_TAG}"
    if re.fullmatch("[a-z0-9-]+", host) and host != "localhost":
        problem = "has no dot or port, so containerd reads it as a Docker Hub user and not as a registry"
        return problem, "write the registry's full name, or add its port"
    return spellings.find_host_mistake(host)


def _validate_mirror(address: str) -> str:
    address = address.removesuffix("/")
    if not _MIRROR.fullmatch(address):
        remedy = "write one such as https://mirror.example.com, without user name or password"
        raise field_error("is not the address of a registry", remedy)
    return address


class Registry(StoredDocument):
    """How containerd reaches one registry."""

    host: Annotated[str, Suspicious(_find_host_mistake)] = Field(
        description="As in the names of images, e.g. `docker.io` or `harbor.example.com:8443`."
    )
    mirrors: list[Annotated[str, AfterValidator(_validate_mirror), spellings.HOST]] = Field(
        default_factory=list,
        description="Addresses that are tried in order before the registry itself, e.g. "
        "`https://mirror.example.com`.",
    )
    ca: Annotated[str, spellings.CERTIFICATES] = Field(
        default="",
        description="PEM of the CAs that signed the certificates of the registry and its mirrors, if they "
        "are not public ones.",
    )

    @model_validator(mode="after")
    def _validate(self) -> Self:
        if not re.fullmatch(_HOST, self.host):
            remedy = "write it as in an image's name, such as docker.io or harbor.example.com:8443"
            raise field_error("is not the host of a registry", remedy, "host")
        if len(set(self.mirrors)) < len(self.mirrors):
            raise field_error("has an address twice", "remove one of the two", "mirrors")
        if not self.mirrors and not self.ca:
            raise field_error("has neither mirrors nor a ca", "add one of them, or remove the registry")
        if self.ca and not _CERTIFICATES.fullmatch(self.ca):
            remedy = "copy only the CERTIFICATE blocks below `ca: |`, never a private key"
            raise field_error("is not a list of certificates in PEM", remedy, "ca")
        return self


def _validate_hosts(registries: list[Registry]) -> list[Registry]:
    hosts = [registry.host for registry in registries]
    if repeated := [host for host in hosts if hosts.count(host) > 1]:
        raise field_error(f"has {repeated[0]} twice", "put its mirrors and its ca into one entry")
    return registries


Registries = Annotated[list[Registry], AfterValidator(_validate_hosts)]
