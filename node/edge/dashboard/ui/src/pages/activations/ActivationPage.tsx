import { useQuery } from '@tanstack/react-query';

import { annotation } from '../../api/entities';
import { useRefusal } from '../../api/role';
import type { Activation } from '../../api/types';
import { Card, Copyable, Facts, JsonView, LinkButton, Loaded, Page, Stat, Stats, Tabs, Time } from '../../components';
import { formatDateTime, formatDuration, MISSING } from '../../format';
import { links } from '../../links';
import { Attempts } from '../dead-letters/letter';
import { usePageOf } from '../references';
import { JobNotice } from './JobNotice';
import { Logs } from './Logs';
import { activationQuery } from './query';
import { hasSteps, httpStatusOf, isTrigger, kindOf, nameOf, requestOf, StatusBadge, timeAnnotation } from './record';
import { AppOutput, RequestFacts } from './Request';
import { RuleOutcomes } from './RuleOutcomes';
import { StreamStats } from '../streams/StreamStats';
import { Unrecorded } from './Unrecorded';
import { Waterfall } from './Waterfall';

export function useActivation(id: string) {
  return useQuery(activationQuery(id));
}

export function ActivationPage({ id }: { id: string }) {
  const query = useActivation(id);
  const record = query.data;
  return (
    <Page
      title={record ? nameOf(record) : 'Activation'}
      parents={[{ label: 'Activations', href: links.activations() }]}
      badges={record && <StatusBadge record={record} />}
      description={<Copyable text={id} label="Copy activation ID" />}
      actions={
        record && (
          <>
            {record.cause && (
              <LinkButton icon="up" href={links.activation(record.cause)}>
                Parent activation
              </LinkButton>
            )}
            <OpenEntity record={record} />
          </>
        )
      }
    >
      <Loaded query={query}>
        {(found) =>
          found ? (
            <Tabs
              label="Activation"
              tabs={[
                { id: 'summary', label: 'Summary', content: <Summary record={found} /> },
                {
                  id: 'json',
                  label: 'JSON',
                  content: (
                    <Card flush>
                      <JsonView label="Record" value={found} />
                    </Card>
                  ),
                },
              ]}
            />
          ) : (
            <Unrecorded id={id} />
          )
        }
      </Loaded>
    </Page>
  );
}

function OpenEntity({ record }: { record: Activation }) {
  const kind = isTrigger(record) ? 'trigger' : 'action';
  const page = usePageOf({ kind, name: nameOf(record) });
  if (!page) return null;
  return (
    <LinkButton icon={kind} href={page}>
      Open {kind}
    </LinkButton>
  );
}

function Summary({ record }: { record: Activation }) {
  const refusal = useRefusal('invoker');
  const result = (
    <Card title={isTrigger(record) ? 'Payload' : 'Result'} flush>
      {refusal ? (
        <p className="card-note">{refusal}</p>
      ) : (
        <JsonView label={isTrigger(record) ? 'Payload' : 'Result'} value={record.response.result} />
      )}
    </Card>
  );
  if (isTrigger(record)) {
    return (
      <>
        <Card>
          <Facts
            items={[
              ['Fired', formatDateTime(record.start)],
              ['Version', record.version],
            ]}
          />
        </Card>
        <RuleOutcomes record={record} />
        {result}
      </>
    );
  }
  const initTime = timeAnnotation(record, 'initTime');
  const httpStatus = httpStatusOf(record);
  const limits = annotation(record, 'limits') as { memory: number; timeout: number } | undefined;
  return (
    <>
      {annotation(record, 'nextAttempt') !== undefined && <JobNotice id={record.activationId} />}
      <Stats>
        <Stat label="Started" value={<Time ms={record.start} />} hint={formatDateTime(record.start)} />
        <Stat
          label="Duration"
          value={formatDuration(record.duration)}
          hint={hasSteps(record) ? 'Sum of the steps' : limits && `Limit ${formatDuration(limits.timeout)}`}
        />
        {httpStatus && <Stat label="HTTP status" value={httpStatus} />}
        <Stat label="Waited" value={formatDuration(timeAnnotation(record, 'waitTime'))} hint="Before it started" />
        {!hasSteps(record) && (
          <Stat
            label="Start"
            value={initTime === undefined ? 'Warm' : 'Cold'}
            hint={initTime !== undefined && `Initialized in ${formatDuration(initTime)}`}
          />
        )}
        <Stat
          label="Kind"
          value={kindOf(record)}
          hint={`Version ${record.version} · ${limits ? `${limits.memory} MB` : MISSING}`}
        />
      </Stats>
      <RequestFacts record={record} />
      <StreamStats record={record} />
      <Attempts record={record} />
      {hasSteps(record) && <Waterfall record={record} />}
      {result}
      {requestOf(record) && <AppOutput record={record} />}
      {!hasSteps(record) && !requestOf(record) && (
        <Card title="Logs" flush>
          <Logs lines={record.logs} />
        </Card>
      )}
    </>
  );
}
