package admin

import (
	"strings"
	"testing"
)

func TestReadyz_FollowsHealthForAPlainSource(t *testing.T) {
	f := new(fakeSource)
	s := start(t, f, true)
	for _, c := range []struct {
		unhealthy bool
		path      string
		status    int
		body      string
	}{
		{false, "/readyz", 200, `"ready": true`},
		{false, "/readyz?scope=node", 200, `"ready": true`},
		{false, "/metrics", 200, "\nmortarmq_ready 1\n"},
		{false, "/readyz?scope=pod", 400, "scope=node"},
		{true, "/readyz?scope=cluster", 503, "input/output error"},
		{true, "/metrics", 200, "\nmortarmq_ready 0\n"},
	} {
		f.unhealthy.Store(c.unhealthy)
		if status, body := get(t, s, c.path); status != c.status || !strings.Contains(body, c.body) {
			t.Errorf("%+v: got %d %s", c, status, body)
		}
	}
}
