import { useRoute } from '../../router';
import { AppList } from './AppList';
import { AppPage } from './AppPage';

export function AppsSection() {
  const [, ...name] = useRoute().segments;
  return name.length > 0 ? <AppPage name={name.join('/')} /> : <AppList />;
}
