import type { ReactNode } from 'react';
import { Tab, TabList, TabPanel, Tabs as AriaTabs } from 'react-aria-components/Tabs';

import { useQueryParam } from '../router';

interface TabsProps {
  label: string;
  tabs: { id: string; label: string; content: ReactNode }[];
}

/** The selected tab is kept in the URL's `tab` parameter. Only its content is mounted. */
export function Tabs({ label, tabs }: TabsProps) {
  const [requested, select] = useQueryParam('tab', tabs[0]?.id);
  const selected = tabs.find((tab) => tab.id === requested) ?? tabs[0];
  return (
    <AriaTabs className="stack" selectedKey={selected?.id} onSelectionChange={(key) => select(String(key))}>
      <TabList className="tabs" aria-label={label}>
        {tabs.map((tab) => (
          <Tab key={tab.id} id={tab.id} className="tab">
            {tab.label}
          </Tab>
        ))}
      </TabList>
      {tabs.map((tab) => (
        <TabPanel key={tab.id} id={tab.id} className="stack">
          {tab.content}
        </TabPanel>
      ))}
    </AriaTabs>
  );
}
