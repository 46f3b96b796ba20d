// Package observe gives instrumentation what package client does not export. That package sets the variable when it is
// initialized.
package observe

import "context"

// SendAsync publishes a *client.Record through a *client.Producer, and returns the *client.Future. It also passes the
// result to done, a func(client.Result, error). Unlike a call of Future.Wait, that does not hide a failure from Flush.
var SendAsync func(ctx context.Context, producer, record, done any) (future any)
