// The node's JSON API. The token of a sign-in is kept per tab and origin; a cookie would go to every port of the host.

const timeoutMs = 8000;

export class APIError extends Error {
  // status is 0 if the node did not answer.
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

// call returns a response's body. Its property `received` says when the data were current, by this browser's clock.
export async function call(path, { method, body, authorization } = {}) {
  const token = sessionStorage.getItem('token');
  authorization ??= token && `Bearer ${token}`;
  let response, text;
  try {
    response = await fetch(`console/api/${path}`, {
      method: method ?? (body ? 'POST' : 'GET'),
      headers: { ...authorization && { authorization }, ...body && { 'content-type': 'application/json' } },
      body: body && JSON.stringify(body),
      signal: AbortSignal.timeout(timeoutMs),
    });
    text = await response.text();
  } catch {
    throw new APIError(0, 'The node that serves this page does not answer.');
  }
  if (response.status === 401 && token && authorization.endsWith(token)) { // it may no longer be needed
    sessionStorage.removeItem('token');
    return call(path, { method, body });
  }
  if (!response.ok) {
    const ours = response.headers.get('content-type')?.startsWith('text/plain');
    throw new APIError(response.status, ours ? text.trim() : `The request failed with HTTP status ${response.status}.`);
  }
  return { ...JSON.parse(text), received: Date.now() - Number(response.headers.get('ostraka-age-ms')) };
}

export async function signIn(user, password) {
  const utf8 = String.fromCharCode(...new TextEncoder().encode(`${user}:${password}`));
  const { token } = await call('session', { method: 'POST', authorization: `Basic ${btoa(utf8)}` });
  sessionStorage.setItem('token', token);
}

export async function signOut() {
  await call('session', { method: 'DELETE' }).catch(() => {}); // the token then expires by itself
  sessionStorage.removeItem('token');
}
