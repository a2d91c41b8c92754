import { Page } from '../../components';
import { useRoute } from '../../router';
import { BuildList } from './BuildList';
import { BuildPage } from './BuildPage';

export function BuildsSection() {
  const [, id] = useRoute().segments;
  if (id !== undefined) return <BuildPage id={id} />;
  return (
    <Page title="Builds" description="The latest 100 builds of functions and apps, with their output.">
      <BuildList />
    </Page>
  );
}
