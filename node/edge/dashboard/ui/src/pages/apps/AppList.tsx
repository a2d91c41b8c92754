import { matcher } from '../../api/entities';
import { apiPath } from '../../api/http';
import { refresh, useApi } from '../../api/queries';
import { Card, Command, EmptyState, IconButton, Loaded, Page, SearchField, Table, type Column } from '../../components';
import { formatCount, MISSING, plural } from '../../format';
import { links } from '../../links';
import { useQueryParam } from '../../router';
import { FailedWorkNotices } from '../attention/incidents';
import { WITH_STATUS, type App, type AppStatus, type BoundHost } from './api';
import { HostLink, HostTable } from './Hosts';
import { HealthBadge, HealthNotice, MissingNodes, runningWorkers, versionsOf } from './Status';

/** The table shows the health of the others. */
const MAX_NOTICES = 3;

function figure(header: string, width: number, cell: (status: AppStatus) => string): Column<App> {
  return { header, width, align: 'end', secondary: true, cell: ({ status }) => (status ? cell(status) : MISSING) };
}

const COLUMNS: Column<App>[] = [
  { header: 'Name', width: 136, narrowWidth: 80, cell: ({ name }) => name, sortBy: ({ name }) => name },
  {
    header: 'URL',
    narrowWidth: 140,
    cell: ({ url, closedBy }) =>
      url ? <HostLink url={url} /> : <span className="muted">{closedBy ? `Only through ${closedBy}` : 'No host'}</span>,
  },
  {
    header: 'Health',
    width: 110,
    narrowWidth: 100,
    cell: ({ status }) => <HealthBadge status={status} />,
    sortBy: ({ status }) => status?.health ?? '',
  },
  { header: 'Version', width: 116, secondary: true, cell: versionsOf },
  figure('Containers', 120, ({ containers, memoryMb }) => (containers > 0 ? `${containers} · ${memoryMb} MB` : '0')),
  figure('Restarts', 76, ({ restarts }) => formatCount(restarts)),
  figure('Workers', 76, runningWorkers),
  figure('Tasks', 60, ({ unfinishedTasks }) => formatCount(unfinishedTasks)),
  { header: 'Access', width: 80, secondary: true, cell: ({ access }) => access ?? MISSING },
];

export function AppList() {
  const list = useApi<App[]>(apiPath('apps'), WITH_STATUS);
  const [search, setSearch] = useQueryParam('q');
  const matches = matcher(search);
  const down = list.data?.filter(({ status }) => status?.health === 'down') ?? [];
  return (
    <Page title="Apps" description="Web servers and static sites, each on its own host name.">
      <MissingNodes names={list.data?.[0]?.status?.missingNodes} />
      {down.slice(0, MAX_NOTICES).map((app) => (
        <HealthNotice key={app.name} app={app} showsError />
      ))}
      <FailedWorkNotices names={list.data?.map(({ name }) => name) ?? []} />
      <Card flush>
        <Loaded query={list}>
          {(apps) =>
            apps.length === 0 ? (
              <EmptyState icon="app" title="No apps yet" action={<Command>whisp app deploy shop</Command>}>
                Run this in the folder of a web project, such as Express, FastAPI or a static site. It prints the URL.
              </EmptyState>
            ) : (
              <>
                <div className="toolbar">
                  <SearchField label="Search apps" value={search} onChange={setSearch} />
                  <span className="hint push" role="status">
                    {plural(apps.length, 'app')}
                  </span>
                  <IconButton icon="refresh" label="Reload" onPress={refresh} />
                </div>
                <Table
                  label="Apps"
                  columns={COLUMNS}
                  rows={apps.filter(({ name, url }) => matches(`${name} ${url ?? ''}`))}
                  rowKey={({ name }) => name}
                  rowHref={({ name }) => links.app(name)}
                  empty={<EmptyState title="No apps match" />}
                />
              </>
            )
          }
        </Loaded>
      </Card>
      {list.data && <OtherHosts apps={list.data} />}
    </Page>
  );
}

/** A host outlives its app, and no other page would show it. */
function OtherHosts({ apps }: { apps: App[] }) {
  const query = useApi<BoundHost[]>(apiPath('hosts'));
  const names = new Set(apps.map(({ name }) => name));
  const others = (hosts: BoundHost[]) => hosts.filter(({ action }) => !names.has(action));
  if (!query.error && others(query.data ?? []).length === 0) return null;
  return (
    <Card title="Other hosts" flush>
      <Loaded query={query}>{(hosts) => <HostTable label="Other hosts" hosts={others(hosts)} />}</Loaded>
      <div className="card-footer">Their app was deleted, is not deployed yet, or is in a package binding.</div>
    </Card>
  );
}
