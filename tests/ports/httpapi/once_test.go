package httpapi

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const (
	publishOnce = "POST topics/jobs/messages?dedup_ms=3600000"
	cancelJob   = "POST topics/jobs/cancel"
)

func withIDs(ids ...string) string {
	return `{"messages":[{"value":"v","id":"` + strings.Join(ids, `"},{"value":"v","id":"`) + `"}]}`
}

func TestAPI_PublishesOnceAndCancelsThroughAFollower(t *testing.T) {
	t.Parallel()
	const group = "topics/jobs/groups/workers"
	s := startGroupSite(t)
	api := s.api
	api.ok("PUT topics/jobs", `{"partitions":1}`)
	api.ok("PUT "+group, `{"settings":{"shared":true}}`)
	api.ok(publishOnce, withIDs("a", "b", "a"),
		"messages.0.duplicate=false", "messages.1.sequence=2", "messages.2.duplicate=true", "messages.2.sequence=1")
	callerOf(t, s.Node(s.leader), "root").ok(publishOnce, withIDs("b", "c"),
		"messages.0.duplicate=true", "messages.0.sequence=2", "messages.1.sequence=3")
	api.ok("POST topics/jobs/messages", withIDs("a"), "messages.0.sequence=4", "messages.0.duplicate=")

	for range 2 {
		api.ok(cancelJob, `{"id":"a"}`, "partition=0", "sequence=1")
	}
	api.ok(cancelJob, `{"partition":0,"sequence":2}`, "sequence=2")
	api.ok("GET topics/jobs/partitions/0/messages/1/trace", "", "cancelled=true", "groups.0.state=cancelled")
	api.ok(publishOnce, withIDs("a"), "messages.0.duplicate=false", "messages.0.sequence=5")

	job := api.ok("POST "+group+"/receive?wait_ms=30000&lease_ms=600000", "", "messages.0.id=c")
	api.refused(cancelJob, `{"id":"c"}`, http.StatusConflict, "MESSAGE_IN_FLIGHT")
	api.ok("POST "+group+"/ack", job.receipt())
	api.refused(cancelJob, `{"id":"c"}`, http.StatusConflict, "MESSAGE_FINISHED")
	api.refused(cancelJob, `{"id":"z"}`, http.StatusNotFound, "UNKNOWN_MESSAGE")
}

func TestAPI_DedupAndCancelCheckTheirInputAndGrants(t *testing.T) {
	t.Parallel()
	const invalid, forbidden = http.StatusUnprocessableEntity, http.StatusForbidden
	d := start(t, site.Config{"auth_file": authFile(t, map[string]grants{
		"root": allGrants, "publisher": {"publish": {"jobs"}}, "worker": {"consume": {"jobs"}},
	})})
	root, api, worker := callerOf(t, d, "root"), callerOf(t, d, "publisher"), callerOf(t, d, "worker")
	root.ok("PUT topics/jobs", `{"partitions":16}`)
	for window, limit := range map[int]string{0: "1000", 999: "1000", 604800001: "604800000"} {
		api.refused(fmt.Sprint("POST topics/jobs/messages?dedup_ms=", window), withIDs("a"), invalid, limit)
	}
	api.refused(publishOnce, withIDs("a", ""), invalid, "message 2: cannot deduplicate: the message has no id")
	api.refused(publishOnce, `{"messages":[{"id":"a","value":"`+strings.Repeat("x", 1<<20)+`"}]}`, invalid, "1 MiB")
	api.refused(publishOnce, `{"partition":16,"messages":[{"id":"a","value":""}]}`, http.StatusNotFound, "PARTITION")
	worker.refused(publishOnce, withIDs("a"), forbidden, "publish")
	root.ok("GET topics/jobs", "", "messages=0")

	for body, text := range map[string]string{
		`{}`:                                     "give id",
		`{"sequence":1}`:                         "needs partition",
		`{"id":null,"partition":0,"sequence":1}`: "id is null",
		`{"id":"a","key":"k","key_base64":"aw=="}`:  "not both",
		`{"id":"` + strings.Repeat("é", 128) + `"}`: "the limit is 255",
	} {
		api.refused(cancelJob, body, invalid, text)
	}
	api.ok(publishOnce, `{"partition":9,"messages":[{"id":"a","value":""}]}`, "messages.0.partition=9")
	api.refused(cancelJob, `{"id":"\ud802"}`, invalid, "surrogate")
	worker.refused(cancelJob, `{"id":"a","partition":9}`, forbidden, "publish")
	api.refused(cancelJob, `{"partition":9,"sequence":1}`, forbidden, "admin")
	api.refused(cancelJob, `{"id":"other","partition":9,"sequence":1}`, http.StatusNotFound, "UNKNOWN_MESSAGE")
	api.ok(cancelJob, `{"id":"a","partition":9}`, "sequence=1")
	keyed := api.ok(publishOnce, `{"messages":[{"id":"b","key":"k","value":""}]}`)
	api.ok(cancelJob, `{"id":"b","key":"k"}`, "partition="+keyed.get("messages.0.partition"))
}

func TestAPI_Murmur2RoutesKeysAsKafkaDoes(t *testing.T) {
	t.Parallel()
	api := callerOf(t, start(t, site.Config{}), "")
	api.ok("PUT topics/jobs", `{"partitions":7}`)
	kafka := kgo.StickyKeyPartitioner(nil).ForTopic("jobs")
	for _, key := range []string{"a", "order-7", "größe"} {
		want := fmt.Sprint("partition=", kafka.Partition(&kgo.Record{Key: []byte(key)}, 7))
		body := fmt.Sprintf(`{"messages":[{"id":%q,"key":%[1]q,"value":""}]}`, key)
		api.ok("POST topics/jobs/messages?murmur2=true", body, "messages.0."+want)
		api.ok(publishOnce+"&murmur2=true", body, "messages.0."+want)
		api.ok(cancelJob, fmt.Sprintf(`{"id":%q,"key":%[1]q,"murmur2":true}`, key), want)
	}
}
