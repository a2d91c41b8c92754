import { useEffect, useRef, useState, type MouseEvent, type ReactNode } from 'react';

import { useConfig } from '../api/queries';
import { useRole } from '../api/role';
import { hasEnteredCredentials, useSession } from '../api/session';
import { endSession } from '../api/sso';
import { Badge, Icon, IconButton, Segmented } from '../components';
import { href } from '../router';
import { GROUPS, MAIN_SECTIONS, type Section } from './sections';
import { setTheme, useTheme } from './theme';

const THEMES = [
  { value: 'system', label: 'System theme', icon: 'monitor' },
  { value: 'light', label: 'Light theme', icon: 'sun' },
  { value: 'dark', label: 'Dark theme', icon: 'moon' },
] as const;

export function Brand() {
  return (
    <span className="brand">
      <img src={document.querySelector<HTMLLinkElement>('link[rel=icon]')?.href} alt="" />
      Whisp
    </span>
  );
}

/** On narrow screens it is a top bar with a menu. */
export function Sidebar({ current }: { current?: Section }) {
  const { dev, version } = useConfig();
  const { namespace, person } = useSession();
  const role = useRole();
  const theme = useTheme();
  const [isOpen, setOpen] = useState(false);
  const closeAfterLink = ({ target }: MouseEvent) => (target as Element).closest('a') && setOpen(false);
  // Without a namespace key, only the admin pages are of use.
  const isWanted = (section: Section) => section === current || (!namespace && section.needs === 'adminToken');
  const linksTo = (sections: Section[]) =>
    sections.map((section) => (
      <a key={section.label} href={href([section.paths[0]])} aria-current={section === current ? 'page' : undefined}>
        <Icon name={section.icon} />
        {section.label}
      </a>
    ));
  return (
    <aside className={isOpen ? 'sidebar open' : 'sidebar'}>
      <div className="sidebar-top">
        <Brand />
        {dev && <Badge tone="warning">dev</Badge>}
        {role && role !== 'owner' && <Badge tone="info">{role}</Badge>}
        <IconButton
          icon={isOpen ? 'close' : 'menu'}
          label="Menu"
          aria-expanded={isOpen}
          onPress={() => setOpen(!isOpen)}
        />
      </div>
      <nav aria-label="Sections" onClick={closeAfterLink}>
        <a className="namespace" href={href(['sign-in'])} title="Use another key or token">
          <span className="truncate">
            <small>Namespace</small> {namespace ?? 'None'}
          </span>
          <Icon name="key" />
        </a>
        {linksTo(MAIN_SECTIONS)}
        {Object.entries(GROUPS).map(([heading, sections]) => (
          <Group key={heading} heading={heading} isWanted={sections.some(isWanted)}>
            {linksTo(sections)}
          </Group>
        ))}
      </nav>
      <div className="sidebar-bottom">
        {person && <p className="hint truncate">{person}</p>}
        <div className="row between">
          <Segmented label="Theme" options={THEMES} value={theme} onChange={setTheme} />
          {hasEnteredCredentials() && <IconButton icon="signOut" label="Sign out" onPress={endSession} />}
        </div>
        <p className="hint">
          Version {version} · <a href="licenses.txt">Licenses</a>
        </p>
      </div>
    </aside>
  );
}

/** Unfolds when it is wanted. Only the user folds it, so that no link moves from under the pointer. */
function Group({ heading, isWanted, children }: { heading: string; isWanted: boolean; children: ReactNode }) {
  const details = useRef<HTMLDetailsElement>(null);
  useEffect(() => {
    if (isWanted) details.current!.open = true;
  }, [isWanted]);
  return (
    <details ref={details}>
      <summary>
        <Icon name="down" />
        {heading}
      </summary>
      {children}
    </details>
  );
}
