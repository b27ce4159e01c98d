# The wdrip worker; the image holds the `wdrip` command too.
ARG WDRIP_IMAGE_REGISTRY=docker.io
# The full image has the compiler that oss2's checksum (crcmod) needs, so the build needs no mirror for apt.
FROM ${WDRIP_IMAGE_REGISTRY}/library/python:3.11 AS build
# Only in this stage, so that a password in the URL is not in the final image.
ARG PIP_INDEX_URL
WORKDIR /src
COPY requirements/build.txt requirements/runtime.txt requirements/
RUN python -m venv /opt/wdrip \
 && /opt/wdrip/bin/pip install --no-cache-dir --require-hashes --requirement requirements/build.txt \
 && /opt/wdrip/bin/pip install --no-cache-dir --require-hashes --no-build-isolation \
      --requirement requirements/runtime.txt
COPY pyproject.toml README.md LICENSE worker.py ./
COPY wdrip wdrip
COPY workflows workflows
COPY activities activities
COPY starters starters
COPY deploy deploy
RUN /opt/wdrip/bin/pip install --no-cache-dir --no-deps --no-build-isolation .

FROM ${WDRIP_IMAGE_REGISTRY}/library/python:3.11-slim
RUN useradd --system --uid 10001 --create-home --home-dir /home/wdrip wdrip \
 && chmod 0755 /home/wdrip
COPY --from=build /opt/wdrip /opt/wdrip
ENV PATH=/opt/wdrip/bin:$PATH PYTHONUNBUFFERED=1
# Any uid may run the image, and finds what is mounted at ~/.wdrip.
ENV HOME=/home/wdrip USER=wdrip
# Only uid 10001 can write to that home.
ENV WDRIP_CACHE=/tmp/wdrip-cache
# A key that was generated in a container would be lost with it: `wdrip key create` does that on the host.
ENV WDRIP_GENERATE_KEY=0
USER 10001
WORKDIR /home/wdrip
# PID 1 is the worker itself, so that a stop's SIGTERM reaches it and running activities may finish.
ENTRYPOINT ["python", "-m", "worker"]
