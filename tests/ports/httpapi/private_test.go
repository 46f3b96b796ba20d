package httpapi

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestState_NamesOnlyWhatTheUserMaySee(t *testing.T) {
	t.Parallel()
	users := authFile(t, map[string]grants{"root": allGrants, "shop": {"consume": {"orders"}}})
	for name, adminAuth := range map[string]bool{"guarded statistics": true, "open statistics": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := start(t, site.Config{"auth_file": users, "admin_auth": adminAuth, "segment_max_bytes": 1 << 20})
			root, shop := callerOf(t, d, "root"), callerOf(t, d, "shop")
			blockRetention(root, "orders", "billing")

			routes := []string{"cluster", "topics", "topics/orders", "/healthz", "/readyz", "/broker"}
			if adminAuth {
				routes = append(routes, "/topics", "/stats?topic=orders")
			}
			for _, route := range routes {
				if body := shop.ok("GET "+route, "").body; strings.Contains(body, "billing") {
					t.Errorf("%s names another team's group: %s", route, body)
				}
			}
			if state := shop.ok("GET cluster", "").get("state"); !strings.Contains(state, "1 group blocks retention") {
				t.Errorf("the state is %q", state)
			}
			root.ok("GET /stats?topic=orders", "", "topics.0.retention_holds.0.group=billing")
		})
	}
}

// blockRetention creates a topic that is over its size limit, and a group that has read none of it.
func blockRetention(root caller, topic, group string) {
	path := "topics/" + topic
	root.ok("PUT "+path, `{"partitions":1}`)
	root.ok("PUT "+path+"/groups/"+group, `{}`)
	for range 6 {
		root.ok("POST "+path+"/messages", `{"messages":[{"value":"`+strings.Repeat("x", 600<<10)+`"}]}`)
	}
	limit := 1
	await.True(root.t, "the group blocks retention", func() bool {
		limit++ // a change of the limit starts a check
		root.ok("PATCH "+path, fmt.Sprintf(`{"settings":{"retention_bytes":%d}}`, limit))
		return root.ok("GET "+path, "").has("retention_holds.0.group=" + group)
	})
}
