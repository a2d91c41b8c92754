/** The audit trail: a namespace's for its owners, and the whole cluster's for holders of an admin token. */
import { apiPath } from '../../api/http';
import { useConfig } from '../../api/queries';
import { useSession } from '../../api/session';
import { Card, EmptyState, LinkButton, Page, SearchField, Switch } from '../../components';
import { href, setQueryParams, useRoute } from '../../router';
import { Trail } from './Trail';

export function AuditSection() {
  return (
    <Page title="Audit trail" description="Who changed what in this namespace. Reads and invocations are not recorded.">
      <Trail path={apiPath('audit')} />
    </Page>
  );
}

export function ClusterAuditSection() {
  // The node would answer 401 to the stand-in token of `--dev`, which would sign the user out.
  const isStandIn = useSession().adminToken === useConfig().dev?.adminToken;
  return (
    <Page title="Cluster audit" description="The changes made by operators and in all namespaces.">
      {isStandIn ? <NeedsToken /> : <ClusterTrail />}
    </Page>
  );
}

function ClusterTrail() {
  const { query } = useRoute();
  const namespace = query.get('namespace') ?? '';
  const operators = query.has('operators');
  return (
    <>
      <div className="row">
        <SearchField
          label="Exact namespace"
          value={namespace}
          onChange={(text) => setQueryParams({ namespace: text, operators: '', before: '' })}
        />
        <Switch
          label="Only operators"
          value={operators}
          onChange={(isOn) => setQueryParams({ namespace: '', operators: isOn || '', before: '' })}
        />
      </div>
      <Trail path="/_admin/v1/audit" filter={{ namespace: namespace.trim(), operators }} showsNamespace />
    </>
  );
}

function NeedsToken() {
  const signIn = <LinkButton href={href(['sign-in'])}>Enter a token</LinkButton>;
  return (
    <Card>
      <EmptyState icon="lock" title="This page needs an admin token" action={signIn}>
        Development mode does not open it. Run <code>whisp admin-token create NAME</code> on a node.
      </EmptyState>
    </Card>
  );
}
