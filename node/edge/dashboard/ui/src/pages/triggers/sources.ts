/** The built-in feeds that the New trigger dialog has fields for. docs/reference/events.md lists their parameters. */

export interface SourceField {
  parameter: string;
  label: string;
  placeholder?: string;
  description?: string;
  isOptional?: boolean;
  type?: 'password' | 'number';
}

export interface Source {
  label: string;
  action: string;
  fields: SourceField[];
  /** Shows what else the feed takes. */
  example: string;
}

const PAYLOAD = '{"trigger_payload": {"job": "report"}}';
const PASSWORD: SourceField = { parameter: 'password', label: 'Password', type: 'password', isOptional: true };

export const SOURCES: Source[] = [
  {
    label: 'Cron schedule',
    action: '/whisk.system/alarms/alarm',
    fields: [
      {
        parameter: 'cron',
        label: 'Cron pattern',
        placeholder: '0 9 * * mon-fri',
        description:
          'Second (optional), minute, hour, day, month, weekday; or @daily. Write months as jan to dec: numbers start at 0.',
      },
      { parameter: 'timezone', label: 'Time zone', placeholder: 'UTC', isOptional: true },
    ],
    example: '{"cronDialect": "standard", "trigger_payload": {"job": "report"}}',
  },
  {
    label: 'Interval',
    action: '/whisk.system/alarms/interval',
    fields: [{ parameter: 'minutes', label: 'Minutes between fires', placeholder: '15', type: 'number' }],
    example: PAYLOAD,
  },
  {
    label: 'Once',
    action: '/whisk.system/alarms/once',
    fields: [{ parameter: 'date', label: 'Time', placeholder: '2040-01-01T09:00:00+01:00' }],
    example: PAYLOAD,
  },
  {
    label: 'Webhook',
    action: '/whisk.system/webhook/receive',
    fields: [],
    example: '{"signature": "github", "secret": "…"}',
  },
  {
    label: 'GitHub',
    action: '/whisk.system/github/webhook',
    fields: [
      { parameter: 'repository', label: 'Repository', placeholder: 'owner/name' },
      { parameter: 'accessToken', label: 'Access token', type: 'password' },
    ],
    example: '{"events": "push,issues"}',
  },
  {
    label: 'Kafka',
    action: '/whisk.system/messaging/kafkaFeed',
    fields: [
      { parameter: 'brokers', label: 'Brokers', placeholder: 'kafka.example.com:9092' },
      { parameter: 'topic', label: 'Topic' },
      { parameter: 'user', label: 'User', isOptional: true },
      PASSWORD,
    ],
    example: '{"isJSONData": true}',
  },
  {
    label: 'MQTT',
    action: '/whisk.system/mqtt/feed',
    fields: [
      { parameter: 'url', label: 'Broker URL', placeholder: 'mqtts://mqtt.example.com' },
      { parameter: 'topic', label: 'Topic filter', placeholder: 'sensors/+/temperature' },
      { parameter: 'user', label: 'User', isOptional: true },
      PASSWORD,
    ],
    example: '{"isJSONData": true}',
  },
  {
    label: 'PostgreSQL',
    action: '/whisk.system/postgres/changes',
    fields: [
      { parameter: 'host', label: 'Host' },
      { parameter: 'dbname', label: 'Database' },
      { parameter: 'username', label: 'User', description: 'A role with the REPLICATION attribute.' },
      PASSWORD,
      { parameter: 'tables', label: 'Tables', placeholder: 'orders, customers' },
    ],
    example: '{"port": 5432, "sslMode": "require"}',
  },
  {
    label: 'CouchDB',
    action: '/whisk.system/cloudant/changes',
    fields: [
      { parameter: 'host', label: 'Host' },
      { parameter: 'dbname', label: 'Database' },
      { parameter: 'username', label: 'User' },
      { ...PASSWORD, isOptional: false },
    ],
    example: '{"protocol": "http", "port": 5984}',
  },
  {
    label: 'S3 bucket',
    action: '/whisk.system/s3/changes',
    fields: [
      { parameter: 'bucket', label: 'Bucket' },
      { parameter: 'endpoint', label: 'Endpoint', description: 'Amazon S3 if it is empty.', isOptional: true },
      { parameter: 'accessKeyId', label: 'Access key ID', isOptional: true },
      { parameter: 'secretAccessKey', label: 'Secret access key', type: 'password', isOptional: true },
    ],
    example: '{"region": "eu-west-1", "prefix": "uploads/"}',
  },
  {
    label: 'State',
    action: '/whisk.system/state/changes',
    fields: [{ parameter: 'prefix', label: 'Key prefix', placeholder: 'order.' }],
    example: '{"includeValue": true}',
  },
  { label: 'Incidents', action: '/whisk.system/incidents/changes', fields: [], example: '{}' },
];

/** The name of a built-in source, or else the feed action as given. */
export function sourceLabel(feed: string): string {
  return SOURCES.find(({ action }) => action === feed || action === `/${feed}`)?.label ?? feed;
}
