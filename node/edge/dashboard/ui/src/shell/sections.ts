import type { ComponentType } from 'react';

import type { IconName } from '../components';
import { ActionsSection } from '../pages/actions';
import { ActivationsSection } from '../pages/activations';
import { ClusterSection } from '../pages/admin';
import { ApisSection } from '../pages/apis';
import { AppsSection } from '../pages/apps';
import { AuditSection, ClusterAuditSection } from '../pages/audit';
import { BuildsSection } from '../pages/builds';
import { DeadLettersSection } from '../pages/dead-letters';
import { KeysSection } from '../pages/keys';
import { LogsSection } from '../pages/logs';
import { MapsSection } from '../pages/maps';
import { OverviewSection } from '../pages/overview';
import { PackagesSection } from '../pages/packages';
import { SchedulesSection } from '../pages/schedules';
import { SecretsSection } from '../pages/secrets';
import { StateSection } from '../pages/state';
import { RulesSection, TriggersSection } from '../pages/triggers';

export interface Section {
  /** The first segments of its routes. The navigation links to the first of them. */
  paths: [string, ...string[]];
  label: string;
  icon: IconName;
  needs: 'key' | 'adminToken';
  component: ComponentType;
}

/** Always visible in the navigation. */
export const MAIN_SECTIONS: Section[] = [
  { paths: [''], label: 'Overview', icon: 'overview', needs: 'key', component: OverviewSection },
  { paths: ['apps'], label: 'Apps', icon: 'app', needs: 'key', component: AppsSection },
  { paths: ['actions', 'new-action'], label: 'Actions', icon: 'action', needs: 'key', component: ActionsSection },
  { paths: ['activations'], label: 'Activations', icon: 'activation', needs: 'key', component: ActivationsSection },
  { paths: ['logs'], label: 'Logs', icon: 'logs', needs: 'key', component: LogsSection },
];

/** The others, by the heading under which they are folded. */
export const GROUPS: Record<string, Section[]> = {
  'Background work': [
    { paths: ['schedules'], label: 'Schedules', icon: 'schedule', needs: 'key', component: SchedulesSection },
    { paths: ['triggers'], label: 'Triggers', icon: 'trigger', needs: 'key', component: TriggersSection },
    { paths: ['rules'], label: 'Rules', icon: 'rule', needs: 'key', component: RulesSection },
    { paths: ['maps'], label: 'Maps', icon: 'map', needs: 'key', component: MapsSection },
    { paths: ['dead-letters'], label: 'Dead letters', icon: 'alert', needs: 'key', component: DeadLettersSection },
  ],
  Resources: [
    { paths: ['apis'], label: 'APIs', icon: 'api', needs: 'key', component: ApisSection },
    { paths: ['packages'], label: 'Packages', icon: 'package', needs: 'key', component: PackagesSection },
    { paths: ['builds'], label: 'Builds', icon: 'build', needs: 'key', component: BuildsSection },
    { paths: ['state'], label: 'State', icon: 'state', needs: 'key', component: StateSection },
    { paths: ['secrets'], label: 'Secrets', icon: 'lock', needs: 'key', component: SecretsSection },
  ],
  Access: [
    { paths: ['keys'], label: 'Keys', icon: 'key', needs: 'key', component: KeysSection },
    { paths: ['audit'], label: 'Audit trail', icon: 'history', needs: 'key', component: AuditSection },
  ],
  Administration: [
    { paths: ['cluster'], label: 'Cluster', icon: 'cluster', needs: 'adminToken', component: ClusterSection },
    {
      paths: ['cluster-audit'],
      label: 'Cluster audit',
      icon: 'history',
      needs: 'adminToken',
      component: ClusterAuditSection,
    },
  ],
};

export const SECTIONS = [...MAIN_SECTIONS, ...Object.values(GROUPS).flat()];
