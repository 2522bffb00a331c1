# The context is a folder with the packages of eraft for Linux. See docs/deployment.md.
# The base needs glibc: Alpine does not work.
ARG BASE=node:22-bookworm-slim

FROM ${BASE} AS install
COPY *.tgz /tmp/packages/
RUN npm install --prefix /opt/eraft --ignore-scripts --no-audit --no-fund /tmp/packages/*.tgz

FROM ${BASE}
COPY --from=install /opt/eraft /opt/eraft
# The last step fails if the native part does not fit this image.
RUN ln -s /opt/eraft/node_modules/.bin/eraft /usr/local/bin/eraft \
 && install -d -o 1000 -g 1000 -m 700 /var/lib/eraft \
 && node /opt/eraft/node_modules/eraft/native/index.js

# At this address eraft does not start without TLS and access control.
ENV ERAFT_LISTEN=0.0.0.0:2460
# Below the top of the volume, which may belong to root.
ENV ERAFT_DATA_DIR=/var/lib/eraft/data
USER 1000:1000
VOLUME /var/lib/eraft
EXPOSE 2460 2470

# With TLS, or else without. It asks its own container and sends no secret, so any certificate will do.
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s CMD ["node", "-e", "\
  const at = { host: '127.0.0.1', port: 2460, path: '/health', rejectUnauthorized: false }; \
  const end = (answer) => process.exit(answer.statusCode === 200 ? 0 : 1); \
  require('https').get(at, end).on('error', () => require('http').get(at, end));"]

ENTRYPOINT ["eraft"]
CMD ["serve"]
