import { useMutation, useQuery } from '@tanstack/react-query';

import { request } from '../api/http';
import { beginSignIn, callback, chooseNamespace, PROVIDERS_PATH, type Choice } from '../api/sso';
import { Button, Loading, Notice } from '../components';

/** A button for each identity provider. */
export function SsoButtons() {
  const providers = useQuery({
    queryKey: ['config', 'sso'],
    queryFn: () => request<{ name: string; dashboard: boolean }[]>('GET', PROVIDERS_PATH, { secret: '' }),
  });
  const begin = useMutation({ mutationFn: beginSignIn });
  const error = begin.error ?? providers.error;
  return (
    <>
      {providers.data
        ?.filter(({ dashboard }) => dashboard)
        .map(({ name }) => (
          <Button
            key={name}
            variant="primary"
            isPending={begin.isPending && begin.variables === name}
            onPress={() => begin.mutate(name)}
          >
            Continue with {name}
          </Button>
        ))}
      {error && <Notice tone="danger">{error.message}</Notice>}
    </>
  );
}

/** What the page shows between the provider's redirect and a complete sign-in. */
export function SsoCallback({ choice, error, warning }: { choice?: Choice; error?: string; warning?: string }) {
  if (warning) return <SsoWarning text={warning} />;
  if (!choice && !error) return <Loading />;
  return (
    <div className="card sign-in stack">
      <h1>{choice ? 'Choose a namespace' : 'The sign-in failed'}</h1>
      {error && <Notice tone="danger">{error}</Notice>}
      {choice &&
        Object.entries(choice.namespaces).map(([namespace, role]) => (
          <Button key={namespace} onPress={() => chooseNamespace(choice, namespace)}>
            <span className="truncate">
              {namespace} ({role})
            </span>
          </Button>
        ))}
      <Button variant="quiet" onPress={() => callback.set(undefined)}>
        Back
      </Button>
    </div>
  );
}

function SsoWarning({ text }: { text: string }) {
  return (
    <div className="card sign-in stack">
      <h1>You are signed in</h1>
      <Notice tone="warning">{text}</Notice>
      <Button variant="primary" onPress={() => callback.set(undefined)}>
        Continue
      </Button>
    </div>
  );
}
