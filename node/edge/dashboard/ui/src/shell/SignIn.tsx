import { useMutation } from '@tanstack/react-query';
import { useEffect, useState } from 'react';
import { Form } from 'react-aria-components/Form';

import { hasStatus, request } from '../api/http';
import { namespaceOf } from '../api/queries';
import { signIn, useSession } from '../api/session';
import { Button, Notice, TextField } from '../components';
import { href, navigate, useRoute } from '../router';
import { SsoButtons } from './Sso';

const ADMIN_TOKEN = /^whisp-admin\.[!-~]+$/;
const NAMESPACE_KEY = /^[!-~]+:[!-~]+$/;

interface SignInProps {
  title: string;
  /** The kind of credential that the current page lacks. */
  needs?: 'key' | 'adminToken';
}

export function SignIn({ title, needs }: SignInProps) {
  const [text, setText] = useState('');
  const { notice } = useSession();
  const path = useRoute().segments.join('/');
  const attempt = useMutation({
    // Nothing may keep the secret in the cache after the form is gone.
    gcTime: 0,
    async mutationFn(secret: string) {
      const kind = ADMIN_TOKEN.test(secret) ? 'adminToken' : NAMESPACE_KEY.test(secret) ? 'key' : undefined;
      if (!kind)
        throw new Error('A namespace key looks like UUID:SECRET, and an admin token starts with “whisp-admin.”.');
      if (needs && kind !== needs)
        throw new Error(`That is ${kind === 'key' ? 'a namespace key' : 'an admin token'}. ${title}.`);
      if (kind === 'key') {
        signIn({ key: secret, namespace: await namespaceOf(secret), person: undefined });
      } else {
        await request('GET', '/_admin/v1/overview', { secret });
        signIn({ adminToken: secret });
      }
      // Any other address is a page that the user asked for.
      if (path === '' || path === 'sign-in') navigate(href(kind === 'key' ? [] : ['cluster']));
    },
  });
  useEffect(() => {
    document.title = 'Sign in · Whisp';
  }, []);

  const problem = hasStatus(attempt.error, 401)
    ? `The node does not accept this key or token. ${attempt.error.message}`
    : attempt.error?.message;
  return (
    <Form
      className="card sign-in stack"
      onSubmit={(event) => {
        event.preventDefault();
        // `whisp property get --auth` prints a label before the key, which may be pasted with it.
        attempt.mutate(text.trim().split(/\s/).at(-1) ?? '');
      }}
    >
      <h1>{title}</h1>
      {notice && !problem && <Notice tone="warning">{notice}</Notice>}
      {needs !== 'adminToken' && <SsoButtons />}
      <TextField
        label="Namespace key or admin token"
        description="It is kept in this tab until you close it or sign out."
        type="password"
        value={text}
        onChange={setText}
        autoFocus
      />
      {problem && <Notice tone="danger">{problem}</Notice>}
      <Button type="submit" variant="primary" isPending={attempt.isPending}>
        Sign in
      </Button>
      <dl className="sign-in-help">
        {needs !== 'adminToken' && (
          <div>
            <dt>Your namespace key</dt>
            <dd>
              <code>whisp property get --auth</code>
            </dd>
          </div>
        )}
        {needs !== 'key' && (
          <div>
            <dt>An admin token, on a node</dt>
            <dd>
              <code>whisp admin-token create NAME</code>
            </dd>
          </div>
        )}
      </dl>
    </Form>
  );
}
