package httpapi

import (
	"context"
	"net/http"
	"time"
)

type receivedKey struct{}

// withReceivedAt returns r with the broker's time of its arrival.
func withReceivedAt(r *http.Request, now time.Time) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), receivedKey{}, now))
}

// receivedAt returns the time from which the ages in a request count back.
func receivedAt(ctx context.Context) time.Time {
	if at, ok := ctx.Value(receivedKey{}).(time.Time); ok {
		return at
	}
	return time.Now()
}
