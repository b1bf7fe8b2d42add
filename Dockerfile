# One image for nodes, operator and CLI.

# A node relies on internals of Node.js (docs/contributing/architecture.md), so this is the exact version in
# tools/node/package.json. It is not a build argument, because Dependabot does not update those.
FROM docker.io/library/node:26.15.1-bookworm-slim AS base

FROM base AS packages
WORKDIR /app
COPY package.json package-lock.json ./
RUN npm ci --ignore-scripts --no-audit --no-fund

# The prebuilt SQLite addon commits with fsync, which also flushes the file system's journal just to record a
# modification time. This one uses fdatasync. It takes minutes to compile, so the stage copies only the addon's own
# sources, and stays cached when other packages change.
FROM base AS sqlite
RUN apt-get update && apt-get install -y --no-install-recommends g++ make python3 && rm -rf /var/lib/apt/lists
COPY --from=packages /app/node_modules/node-addon-api /node_modules/node-addon-api
COPY --from=packages /app/node_modules/better-sqlite3 /node_modules/better-sqlite3
RUN cd /node_modules/better-sqlite3 \
 && CFLAGS=-DHAVE_FDATASYNC npm run build-release -- --nodedir=/usr/local --jobs=max \
 && strip -o /better_sqlite3.node build/Release/better_sqlite3.node && rm -rf build

FROM packages AS build
COPY tsconfig.compile.json tsconfig.base.json ./
COPY node node
COPY common common
COPY client client
COPY cli cli
COPY operator operator
COPY release/bundle.ts release/
RUN npm run --silent compile && npm prune --omit=dev --ignore-scripts --no-audit --no-fund \
 && find dist node_modules -type f \( -name '*.map' -o -name '*.d.ts' -o -name '*.d.mts' -o -name '*.tsbuildinfo' \) -delete \
 && rm -rf node_modules/better-sqlite3/deps node_modules/better-sqlite3/src node_modules/better-sqlite3/prebuilds
COPY --from=sqlite /better_sqlite3.node node_modules/better-sqlite3/build/Release/

FROM base
# The kernel discards a signal to PID 1 unless it has a handler. A server installs its own only once it has started,
# so as PID 1 it would miss an early SIGTERM and run until the end of the grace period.
RUN apt-get update && apt-get install -y --no-install-recommends tini && rm -rf /var/lib/apt/lists
ENV NODE_ENV=production PATH=/app/bin:$PATH
WORKDIR /app
COPY LICENSE package.json ./
COPY --from=build /app/node_modules node_modules
COPY --from=build /app/dist dist
RUN mkdir bin && ln -s ../dist/cli/main.js bin/dynamokv && chmod +x dist/cli/main.js \
 && mkdir -p /var/lib/dynamokv && chown 1000:1000 /var/lib/dynamokv
# Settings for `dynamokv dev`. Published container ports cannot reach a listener that is bound to loopback.
ENV DYNAMOKV_LOCAL_DIR=/var/lib/dynamokv DYNAMOKV_LOCAL_LISTEN=0.0.0.0
USER 1000
ENTRYPOINT ["tini", "--", "dynamokv"]
CMD ["--help"]
