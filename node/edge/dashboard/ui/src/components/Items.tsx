/** A list whose rows wrap, for sentences and buttons that a table would cut off. Put it in a flush `Card`. */
import type { ReactNode } from 'react';

export function Items({ label, children }: { label: string; children: ReactNode }) {
  return (
    <ul className="items" aria-label={label}>
      {children}
    </ul>
  );
}

interface ItemProps {
  title: string;
  href?: string;
  badges?: ReactNode;
  actions?: ReactNode;
  /** Shown below the children, up to three lines of it. */
  error?: string | null;
  children: ReactNode;
}

export function Item({ title, href, badges, actions, error, children }: ItemProps) {
  return (
    <li>
      <div className="item-text">
        <div className="row">
          <a className="row-link" href={href}>
            {title}
          </a>
          {badges}
        </div>
        {children}
        {error && (
          <code className="item-error" title={error}>
            {error}
          </code>
        )}
      </div>
      {actions && <div className="row">{actions}</div>}
    </li>
  );
}
