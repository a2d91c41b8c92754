import { Page } from '../../components';
import { useRoute } from '../../router';
import { ActivationList } from './ActivationList';
import { ActivationPage } from './ActivationPage';

export function ActivationsSection() {
  const id = useRoute().segments[1];
  if (id) return <ActivationPage id={id} />;
  return (
    <Page title="Activations" description="Every run of an action and every fired trigger, newest first.">
      <ActivationList />
    </Page>
  );
}
