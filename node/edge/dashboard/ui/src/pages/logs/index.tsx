import { relativeName } from '../../api/entities';
import { apiPath } from '../../api/http';
import { useApi } from '../../api/queries';
import type { Entity } from '../../api/types';
import { EmptyState, Notice, Page, Select } from '../../components';
import { setQueryParams, useQueryParam } from '../../router';
import { LogPanel } from './LogPanel';

/** The menu offers the actions that were updated last. The others have their logs on their own pages. */
const MAX_NAMES = 200;
const SOURCES = [
  { value: '', label: 'Any source' },
  { value: 'activations', label: 'All functions' },
  { value: 'apps', label: 'All apps' },
] as const;

export function LogsSection() {
  const [name] = useQueryParam('name');
  const [requested] = useQueryParam('source');
  const source = SOURCES.find(({ value }) => !name && value === requested)?.value ?? '';
  const actions = useApi<Entity[]>(apiPath('actions'), { query: { limit: MAX_NAMES } });
  const names = [...new Set([name, ...(actions.data ?? []).map(relativeName)])].filter(Boolean).sort();
  // The slash tells an action that is named `apps` from all apps.
  const options = [...SOURCES, ...names.map((label) => ({ value: `/${label}`, label }))];
  const choose = (value: string) =>
    setQueryParams(value.startsWith('/') ? { name: value.slice(1), source: '' } : { name: '', source: value });
  const empty = (
    <EmptyState icon="logs" title="Waiting for output">
      What functions and apps write to stdout and stderr appears here.
    </EmptyState>
  );
  return (
    <Page title="Logs" description="The newest output of functions and apps. A search or a period goes further back.">
      {actions.error && <Notice tone="warning">The sources could not be listed. {actions.error.message}</Notice>}
      <LogPanel selection={{ name, source: source || undefined }} empty={empty}>
        <Select label="Source" hideLabel options={options} value={name ? `/${name}` : source} onChange={choose} />
      </LogPanel>
    </Page>
  );
}
