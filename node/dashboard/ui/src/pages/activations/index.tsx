import { LinkButton, Page } from '../../components';
import { links } from '../../links';
import { useRoute } from '../../router';
import { ActivationList } from './ActivationList';
import { ActivationPage } from './ActivationPage';
import { ActiveList } from './ActiveList';

/** The last segment of the page of active activations, which no ID can equal. */
const ACTIVE = 'active';

export function ActivationsSection() {
  const id = useRoute().segments[1];
  if (id === ACTIVE) {
    return (
      <Page
        title="Queued and running"
        parents={[{ label: 'Activations', href: links.activations() }]}
        description="Activations that have not ended, oldest first."
      >
        <ActiveList />
      </Page>
    );
  }
  if (id) return <ActivationPage id={id} />;
  return (
    <Page
      title="Activations"
      description="Every run of an action and every fired trigger, newest first."
      actions={<LinkButton href={links.activation(ACTIVE)}>Queued and running</LinkButton>}
    >
      <ActivationList />
    </Page>
  );
}
