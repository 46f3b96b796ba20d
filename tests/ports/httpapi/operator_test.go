package httpapi

import (
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// values returns the values of a response's messages, separated by spaces.
func (r reply) values() string {
	n, _ := strconv.Atoi(r.get("messages.#"))
	list := make([]string, n)
	for i := range list {
		list[i] = r.get(fmt.Sprintf("messages.%d.value", i))
	}
	return strings.Join(list, " ")
}

// publishInTurn stores each value in the next partition, and in a millisecond of its own.
func publishInTurn(c caller, topic string, partitions int, values ...string) {
	c.t.Helper()
	for i, v := range values {
		c.ok("POST topics/"+topic+"/messages", fmt.Sprintf(`{"partition":%d,"messages":[{"value":%q}]}`, i%partitions, v))
		time.Sleep(2 * time.Millisecond)
	}
}

func wantValues(t *testing.T, r reply, want string) {
	t.Helper()
	if got := r.values(); got != want {
		t.Fatalf("got %q, want %q in %.1000s", got, want, r.body)
	}
}

func TestMessages_AreListedNewestFirstAndFollowed(t *testing.T) {
	t.Parallel()
	c := callerOf(t, start(t, map[string]any{}), "")
	const list = "GET topics/t/messages?"
	c.ok("PUT topics/t", `{"partitions":3}`)
	empty := c.ok(list, "", "messages.#=0", "before=", "scanned=0")
	publishInTurn(c, "t", 3, "a", "b", "c", "d", "e", "f", "g")

	first := c.ok(list+"limit=3", "")
	wantValues(t, first, "g f e")
	second := c.ok(list+"limit=3&before="+first.get("before"), "", "after=")
	wantValues(t, second, "d c b")
	wantValues(t, c.ok(list+"before="+second.get("before"), "", "before="), "a")
	wantValues(t, c.ok(list+"partitions=2,1", ""), "f e c b")
	d := url.QueryEscape(second.get("messages.0.stored_at"))
	wantValues(t, c.ok(list+"since="+d, "", "before="), "g f e d")
	wantValues(t, c.ok(list+"until="+d, ""), "c b a")

	wantValues(t, c.ok(list+"limit=2&after="+empty.get("after"), "", "skipped=5"), "g f")
	c.ok(list+"after="+first.get("after"), "", "messages.#=0", "after="+first.get("after"))
	c.ok("POST topics/t/partitions", `{"count":4}`)
	publishInTurn(c, "t", 4, "h", "i", "j", "grün")
	wantValues(t, c.ok(list+"after="+first.get("after"), "", "before="), "grün j i h")
	c.ok(list+"contains="+url.QueryEscape("RÜN")+"&value_bytes=3", "",
		"messages.#=1", "messages.0.value=gr", "messages.0.value_bytes=5", "messages.0.truncated=true", "scanned=11")

	c.ok("POST topics/t/partitions/0/purge", `{"before":3}`)
	wantValues(t, c.ok(list+"partitions=0", "", "before="), "h g")
	c.refused(list+"before=%21", "", http.StatusUnprocessableEntity, "not a cursor")
	c.refused(list+"after=_w", "", http.StatusUnprocessableEntity, "not a cursor")
	c.refused(list+"partitions=4", "", http.StatusNotFound, "UNKNOWN_PARTITION")
	c.refused("GET topics/missing/messages", "", http.StatusNotFound, "UNKNOWN_TOPIC")

	c.ok("DELETE topics/t", "")
	c.ok("PUT topics/t", `{"partitions":3}`)
	for _, name := range []string{"after", "before"} {
		c.refused(list+name+"="+first.get(name), "", http.StatusUnprocessableEntity, "a deleted one")
	}
}

func TestMessages_OfASpreadTopicAreMerged(t *testing.T) {
	t.Parallel()
	c := callerOf(t, startSpread(t)[0].Broker, "root")
	publishInTurn(c, "orders", 3, "a", "b", "c", "d", "e", "f")
	first := c.ok("GET topics/orders/messages?limit=2", "", "messages.0.partition=2")
	wantValues(t, first, "f e")
	wantValues(t, c.ok("GET topics/orders/messages?before="+first.get("before"), ""), "d c b a")
}

func TestSearch_SaysHowFarItLookedAndContinues(t *testing.T) {
	t.Parallel()
	d := start(t, map[string]any{})
	c := callerOf(t, d, "")
	c.ok("PUT topics/t", `{"partitions":2}`)
	publishInTurn(c, "t", 1, "a Needle")
	native, err := client.Dial(t.Context(), d.ClientAddr, client.WithLogger(nil))
	check(t, err)
	defer native.Close()
	p, err := native.NewProducer(t.Context(), "t", client.ProducerOptions{})
	check(t, err)
	const hay = 120_000
	for range hay {
		p.SendAsync(t.Context(), client.Record{Value: []byte("hay")})
	}
	check(t, p.Flush(t.Context()))

	const search = "GET topics/t/messages?contains=needle&before="
	scanned, r := 0, c.ok(search, "", "messages.#=0")
	for {
		n, _ := strconv.Atoi(r.get("scanned"))
		if scanned += n; n > 100_000 || r.get("before") == "" {
			break
		}
		r = c.ok(search+r.get("before"), "")
	}
	if scanned != hay+1 || r.values() != "a Needle" || r.get("scanned_to") != r.get("messages.0.stored_at") {
		t.Errorf("after %d messages: %s", scanned, r.body)
	}
}

func TestSearch_CoversDeadLettersAndTheirErrors(t *testing.T) {
	t.Parallel()
	c := callerOf(t, start(t, map[string]any{}), "")
	const group = "topics/t/groups/g"
	c.ok("PUT topics/t", `{"partitions":1}`)
	c.ok("PUT "+group, "")
	publishInTurn(c, "t", 1, "resize cat.png", "resize dog.png")
	for _, reason := range []string{"timeout", "corrupt"} {
		r := c.ok("POST "+group+"/receive?wait_ms=30000", "", "messages.#=1")
		c.ok("POST "+group+"/nack?then=dead-letter", strings.Replace(r.receipt(), "{", `{"error":"`+reason+`",`, 1))
	}
	c.eventually("GET dead-letters/g?contains=DOG", "dead_letters.#=1", "dead_letters.0.error=corrupt", "scanned=2")
	c.ok("GET dead-letters/g?contains=timeout", "", "dead_letters.#=1", "dead_letters.0.value=resize cat.png")
	c.ok("GET topics/$dlq.g/messages?contains=timeout&value_bytes=10", "",
		"messages.#=1", "messages.0.dead_letter.value=resize cat", "messages.0.value_bytes=14")
	// A filter that cannot be parsed must not select everything.
	for _, filter := range []string{"contains=100%", "key=%zz", "topic=t%"} {
		c.refused("POST dead-letters/g/redrive?"+filter, "", http.StatusUnprocessableEntity, "%25")
	}
	c.ok("GET dead-letters/g?contains=a;b&node=leader", "", "dead_letters.#=0", "scanned=2")
	c.ok("POST dead-letters/g/redrive?contains=dog", "", "redriven=1", "left=1")
}

func TestLists_AreSortedByAFigureAcrossPages(t *testing.T) {
	t.Parallel()
	c := callerOf(t, start(t, map[string]any{}), "")
	for name, values := range map[string][]string{"a": {"x"}, "b": {"x", "x", "x"}, "c": {"x", "x"}} {
		c.ok("PUT topics/"+name, `{"partitions":1}`)
		c.ok("PUT topics/"+name+"/groups/g", "")
		publishInTurn(c, name, 1, values...)
	}
	c.ok("PUT topics/d", `{"partitions":1}`)
	publishInTurn(c, "d", 1, strings.Repeat("x", 64<<10))
	c.eventually("GET topics?sort=messages&limit=2", "topics.0.name=b", "topics.1.name=c", "total=4")
	c.eventually("GET topics?sort=disk_bytes&limit=1", "topics.0.name=d")
	c.eventually("GET groups?sort=due&offset=1", "groups.0.topic=c", "groups.1.topic=a")
}

func TestLists_AreSortedByTimeLagAcrossPages(t *testing.T) {
	t.Parallel()
	s := startGroupSite(t)
	// Neither the names nor the numbers of messages have this order.
	for _, topic := range []struct {
		name     string
		messages int
	}{{"b", 1}, {"c", 3}, {"a", 2}} {
		path := "topics/" + topic.name
		s.api.ok("PUT "+path, `{"partitions":1}`)
		s.api.ok("PUT "+path+"/groups/g", "")
		s.fill(topic.name, 0, topic.messages, "k")
		s.api.ok("POST "+path+"/kafka-groups/"+topic.name+"/reset", `{"to":"earliest","create":true}`)
		time.Sleep(200 * time.Millisecond) // the next topic's messages are younger
	}
	for _, list := range []string{"groups", "kafka-groups"} {
		for offset, topic := range []string{"b", "c", "a"} {
			s.api.eventually(fmt.Sprintf("GET %s?node=leader&sort=lag_ms&limit=1&offset=%d", list, offset),
				"groups.0.topic="+topic, "total=3")
		}
	}
}

// With TLS on the client port alone, requests are relayed without their tokens.
func TestNode_AFollowerRelaysToTheLeaderWithTheCallersGrants(t *testing.T) {
	t.Parallel()
	config := map[string]any{"tls_optional": true, "peer_tls": false, "auth_file": authFile(t, users)}
	config["tls_cert_file"], config["tls_key_file"] = testca.New(t).Issue("broker", "127.0.0.1")
	cluster := site.Start(t, site.Options{Nodes: 3, Config: config, Admin: asRoot})
	id := cluster.Leader()
	leader, follower := callerOf(t, cluster.Node(id), "root"), cluster.Node((id+1)%3)
	root, outsider := callerOf(t, follower, "root"), callerOf(t, follower, "elsewhere")
	const group = "topics/secret/groups/hidden"
	leader.ok("PUT topics/secret", `{"partitions":1}`)
	leader.ok("PUT "+group, "")
	publishInTurn(leader, "secret", 1, "a", "b")
	leader.ok("POST "+group+"/receive?wait_ms=30000&lease_ms=600000", "", "messages.#=1")

	root.eventually("GET cluster?node=leader", "stale=false", "node_id="+strconv.Itoa(id), "totals.published=2", "user=root")
	root.ok("GET "+group+"?node=leader", "", "stale=false", "members.0.connected=true", "members.0.user=root")
	other := strconv.Itoa((id + 2) % 3)
	root.eventually("GET cluster?node="+other, "stale=true", "node_id="+other)
	root.refused("GET cluster?node=3", "", http.StatusUnprocessableEntity, "use leader")
	root.refused("GET topics/missing?node=leader", "", http.StatusNotFound, "UNKNOWN_TOPIC")
	root.refused("GET topics/secret/messages?node="+other, "", http.StatusServiceUnavailable, "declined")

	// Every node has recorded a history by itself.
	for _, node := range []string{"leader", other} {
		r := root.eventually("GET history?after=5s&topic=secret&group=hidden&node="+node, "samples.0.due=2")
		seen := r.get("samples.0.time")
		if next := root.ok("GET history?node="+node+"&after="+seen, ""); strings.Contains(next.body, seen) {
			t.Errorf("the sample of %s was repeated", seen)
		}
	}
	root.ok("GET history?topic=missing", "", "samples.#=0")
	root.ok("GET history?topic=secret&group=missing", "", "samples.#=0")
	outsider.eventually("GET history?after=5s&node=leader", "samples.0.due=0")
	outsider.ok("GET topics?node=leader", "", "total=0", "stale=false")
	outsider.refused("GET "+group+"?node=leader", "", http.StatusForbidden, "ACCESS_DENIED")

	cluster.Node(id).Kill()
	root.ok("GET topics?node=leader", "", "total=1")
	root.refused("GET cluster?node="+strconv.Itoa(id), "", http.StatusServiceUnavailable, "asking node")
	root.eventually("GET cluster?node=leader", "stale=false", fmt.Sprintf("nodes.%d.reachable=false", id))
}
