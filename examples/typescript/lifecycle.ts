// Create a cluster, wait for it, back it up and delete it.
//
// Usage: npm ci && npm run build && node dist/lifecycle.js PROVIDER CONFIG.json
//
// TEMPORAL_ADDRESS, TEMPORAL_NAMESPACE and TEMPORAL_API_KEY select the server. For mutual TLS, set
// TEMPORAL_TLS_SERVER_CA_CERT_PATH, TEMPORAL_TLS_CLIENT_CERT_PATH and TEMPORAL_TLS_CLIENT_KEY_PATH.

import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client, Connection, ServiceError, WithStartWorkflowOperation } from '@temporalio/client';
import type { TLSConfig, WorkflowHandle } from '@temporalio/client';

const TASK_QUEUE = 'wdrip';
const REQUESTED_BY = 'the TypeScript example';
const TIMEOUT_SECONDS = 3600;

// Only the fields that this example uses. `wdrip schema api` describes all of them.
type ClusterConfig = { clusterid: string };
type ClusterRef = { provider: string; uid: string };
type Accepted = { notes: string[] };
type Progress = { uid: string; phase: string; failure: string };
type BackupEntry = { path: string };

/** Returns once the worker has checked the configuration against the cloud. */
async function create(client: Client, provider: string, config: ClusterConfig): Promise<WorkflowHandle> {
  const name = config.clusterid;
  const startWorkflowOperation = new WithStartWorkflowOperation('Cluster', {
    args: [{ cluster: name }],
    workflowId: name,
    taskQueue: TASK_QUEUE,
    workflowIdConflictPolicy: 'USE_EXISTING',
  });
  const accepted: Accepted = await client.workflow.executeUpdateWithStart('create', {
    args: [{ provider, config, requested_by: REQUESTED_BY }],
    startWorkflowOperation,
  });
  for (const note of accepted.notes) console.log(`note: ${note}`);
  // Without a run id: the workflow continues as new from time to time.
  return client.workflow.getHandle(name);
}

/** Returns the cluster's uid. */
async function waitUntilRunning(cluster: WorkflowHandle): Promise<string> {
  for (;;) {
    try {
      const progress = await cluster.query<Progress>('progress');
      if (progress.phase === 'Running') return progress.uid;
      if (progress.phase !== 'Creating') throw new Error(`the cluster is ${progress.phase}: ${progress.failure}`);
    } catch (error) {
      // The create goes on while a worker or Temporal restarts.
      if (!(error instanceof ServiceError)) throw error;
      console.error(`no answer yet: ${error.message}`);
    }
    await sleep(2000);
  }
}

/** Takes a backup, or waits for the one that is running. */
async function backUp(client: Client, name: string, ref: ClusterRef): Promise<BackupEntry> {
  return client.workflow.execute('Backup', {
    args: [{ ...ref, cluster: name, reason: `for ${REQUESTED_BY}` }],
    workflowId: `${name}/backup`,
    taskQueue: TASK_QUEUE,
    workflowIdConflictPolicy: 'USE_EXISTING',
    memo: { 'wdrip-cluster-uid': ref.uid },
  });
}

/**
 * Returns when the cluster is gone. Its backups are retained.
 * The update fails if the cluster may have local data, unless it has `delete_local_volumes: true`.
 */
async function remove(cluster: WorkflowHandle, ref: ClusterRef): Promise<void> {
  await cluster.executeUpdate('delete', { args: [{ ...ref, requested_by: REQUESTED_BY }] });
  await cluster.result();
}

function readTls(): TLSConfig | undefined {
  const [ca, crt, key] = ['SERVER_CA_CERT', 'CLIENT_CERT', 'CLIENT_KEY'].map((name) => {
    const path = process.env[`TEMPORAL_TLS_${name}_PATH`];
    return path ? readFileSync(path) : undefined;
  });
  if (!ca && !crt) return undefined;
  const serverNameOverride = process.env.TEMPORAL_TLS_SERVER_NAME;
  return { serverNameOverride, serverRootCACertificate: ca, clientCertPair: crt && key && { crt, key } };
}

async function main(provider?: string, file?: string): Promise<void> {
  if (!provider || !file) throw new Error('usage: node dist/lifecycle.js PROVIDER CONFIG.json');
  const config: ClusterConfig = JSON.parse(readFileSync(file, 'utf8'));
  const { TEMPORAL_ADDRESS = 'localhost:7233', TEMPORAL_NAMESPACE = 'default', TEMPORAL_API_KEY } = process.env;
  const connection = await Connection.connect({ address: TEMPORAL_ADDRESS, apiKey: TEMPORAL_API_KEY, tls: readTls() });
  const client = new Client({ connection, namespace: TEMPORAL_NAMESPACE });
  const name = config.clusterid;
  const cluster = await create(client, provider, config);
  const ref = { provider, uid: await waitUntilRunning(cluster) };
  console.log(`created ${name} with uid ${ref.uid}`);
  const backup = await backUp(client, name, ref);
  console.log(`backed up to ${backup.path}`);
  await remove(cluster, ref);
  console.log(`deleted ${name}`);
  await connection.close();
}

function fail(error: Error): never {
  // The innermost cause has wdrip's own message.
  while (error.cause instanceof Error) error = error.cause;
  console.error(`error: ${error.message}`);
  process.exit(1);
}

setTimeout(fail, TIMEOUT_SECONDS * 1000, new Error(`not finished after ${TIMEOUT_SECONDS} s`)).unref();
await main(process.argv[2], process.argv[3]).catch(fail);
