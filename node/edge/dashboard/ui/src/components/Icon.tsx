/** Outlines on a 24 by 24 grid. */
const PATHS = {
  action: 'M8 7l-5 5 5 5M16 7l5 5-5 5M13.5 5l-3 14',
  activation: 'M3 12h4l3-7 4 14 3-7h4',
  alert: 'M12 4l9.5 16h-19zM12 10v4.5M12 17.3v.2',
  api: 'M3 12a9 9 0 1018 0 9 9 0 10-18 0M3 12h18M12 3c-5 5-5 13 0 18M12 3c5 5 5 13 0 18',
  app: 'M3 5h18v14H3zM3 9.5h18M6 7.25h.2M8.5 7.25h.2',
  build: 'M12 4l9 4.5-9 4.5-9-4.5zM3 12.5l9 4.5 9-4.5M3 16.5l9 4.5 9-4.5',
  check: 'M5 12.5l4.5 4.5L19 7.5',
  close: 'M6 6l12 12M18 6L6 18',
  cluster: 'M4 4h16v6.5H4zM4 13.5h16V20H4zM7.5 7.25h.2M7.5 16.75h.2',
  copy: 'M9 9h11v11H9zM5 15H4V4h11v1',
  down: 'M6 9.5l6 6 6-6',
  edit: 'M4 20l1-4.5L16.5 4 20 7.5 8.5 19zM14 6.5l3.5 3.5',
  external: 'M14 4h6v6M20 4l-9 9M18 14v6H4V6h6',
  history: 'M4 4v5h5M4.5 9A8 8 0 114 13M12 8v4.5l3 2',
  info: 'M3 12a9 9 0 1018 0 9 9 0 10-18 0M12 11v5.5M12 7.7v.2',
  key: 'M3.5 16a4.5 4.5 0 109 0 4.5 4.5 0 10-9 0M11.3 12.7L20 4M16.5 7.5l3 3',
  lock: 'M5 11h14v9H5zM8 11V8a4 4 0 018 0v3M12 14.5v2',
  logs: 'M4 6h2M9 6h11M4 12h2M9 12h8M4 18h2M9 18h10',
  map: 'M3 12h18M7 12c4 0 2-7 7-7h7M7 12c4 0 2 7 7 7h7',
  menu: 'M4 6.5h16M4 12h16M4 17.5h16',
  monitor: 'M3 5h18v11H3zM8.5 20h7M12 16v4',
  moon: 'M20 14.5A8.5 8.5 0 119.5 4 7 7 0 0020 14.5z',
  overview: 'M4 4h6.5v9H4zM13.5 4H20v5h-6.5zM13.5 12H20v8h-6.5zM4 16h6.5v4H4z',
  package: 'M12 3l8 4.5v9L12 21l-8-4.5v-9zM4 7.5l8 4.5 8-4.5M12 12v9',
  pause: 'M8.5 5v14M15.5 5v14',
  play: 'M7 4.5L19 12 7 19.5z',
  plus: 'M12 5v14M5 12h14',
  refresh: 'M20 4v5h-5M19.5 9A8 8 0 1020 13',
  rule: 'M3 6a2.5 2.5 0 105 0 2.5 2.5 0 10-5 0M5.5 8.5V13a4 4 0 004 4H20M16.5 13.5L20 17l-3.5 3.5',
  schedule: 'M4 6h16v14H4zM4 10.5h16M8.5 3.5V7M15.5 3.5V7',
  search: 'M4 10.5a6.5 6.5 0 1013 0 6.5 6.5 0 10-13 0M15.5 15.5L20 20',
  signOut: 'M10 4H4v16h6M9.5 12H20M16 8l4 4-4 4',
  state: 'M4 6a8 3 0 1016 0 8 3 0 10-16 0M4 6v12a8 3 0 0016 0V6M4 12a8 3 0 0016 0',
  sun: 'M8 12a4 4 0 108 0 4 4 0 10-8 0M12 3v1.5M12 19.5V21M3 12h1.5M19.5 12H21M5.6 5.6l1 1M17.4 17.4l1 1M5.6 18.4l1-1M17.4 6.6l1-1',
  trash: 'M4 7h16M9 7V4h6v3M6 7l1 13h10l1-13M10 11v5M14 11v5',
  trigger: 'M13.5 3L5 13.5h6L10.5 21 19 10.5h-6z',
  up: 'M6 14.5l6-6 6 6',
};

export type IconName = keyof typeof PATHS;

/** Decorative: the text or label beside it carries the meaning. */
export function Icon({ name }: { name: IconName }) {
  return (
    <svg className="icon" viewBox="0 0 24 24" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  );
}
