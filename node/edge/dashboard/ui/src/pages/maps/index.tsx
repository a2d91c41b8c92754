/** Actions that run over many inputs, at `#/maps`. */
import { useRoute } from '../../router';
import { MapList } from './MapList';
import { MapPage } from './MapPage';
import { ResultPage } from './ResultPage';

export function MapsSection() {
  const [, id, index] = useRoute().segments;
  if (id === undefined) return <MapList />;
  return index === undefined ? <MapPage id={id} /> : <ResultPage id={id} index={index} />;
}
