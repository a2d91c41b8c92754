import { matcher } from '../../api/entities';
import { Card, EmptyState, Loaded, Page, SearchField } from '../../components';
import { plural } from '../../format';
import { useQueryParam } from '../../router';
import { FeedWarnings } from '../triggers/warnings';
import { useSchedules, type Schedule } from './api';
import { ScheduleList } from './ScheduleList';

const MAX_SHOWN = 100;

export function SchedulesSection() {
  const query = useSchedules();
  const empty = (
    <EmptyState icon="schedule" title="No schedules yet">
      In the manifest, add <code>schedule: "0 3 * * *"</code> to an action, or <code>schedules</code> to an app.
    </EmptyState>
  );
  return (
    <Page title="Schedules" description="The functions and the commands of apps that run at set times.">
      <FeedWarnings />
      <Card flush>
        <Loaded query={query}>{(all) => (all.length === 0 ? empty : <Matches schedules={all} />)}</Loaded>
      </Card>
    </Page>
  );
}

function Matches({ schedules }: { schedules: Schedule[] }) {
  const [search, setSearch] = useQueryParam('q');
  const matches = matcher(search);
  const found = schedules.filter((it) => matches([it.name, ...it.targets, it.state, it.lastRun?.state].join(' ')));
  return (
    <>
      <div className="toolbar">
        <SearchField label="Search schedules" value={search} onChange={setSearch} />
        <span className="hint push" role="status">
          {plural(found.length, 'schedule')}
        </span>
      </div>
      {found.length > 0 ? (
        <ScheduleList schedules={found.slice(0, MAX_SHOWN)} />
      ) : (
        <EmptyState title="No schedule matches">Search by name, function, state or last outcome.</EmptyState>
      )}
      {found.length > MAX_SHOWN && <div className="card-footer">Search to see more than the first {MAX_SHOWN}.</div>}
    </>
  );
}
