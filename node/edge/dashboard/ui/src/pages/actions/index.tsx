import { useRoute } from '../../router';
import { ActionList } from './ActionList';
import { ActionPage } from './ActionPage';
import { NewAction } from './NewAction';

export function ActionsSection() {
  const [first, ...name] = useRoute().segments;
  if (first === 'new-action') return <NewAction />;
  return name.length > 0 ? <ActionPage name={name.join('/')} /> : <ActionList />;
}
