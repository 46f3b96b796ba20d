package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// adminAnswers is what a broker's admin interface says, by path and query.
var adminAnswers = map[string]string{
	"/topics": `[{"name":"events","partitions":1,"state":"deleting","created_epoch":9,"id":2},
		{"name":"orders","partitions":12,"state":"active","created_epoch":3,"id":1,"durability":"quorum","unknown":true}]`,
	"/groups": `[{"group":"billing","topic":"events","lag":0,"state":"empty"},
		{"group":"billing","topic":"orders","lag":17,"total_lag":22,"state":"stable","in_flight":2},{"group":"mail","topic":"orders","lag":5,"total_lag":5,"state":"stable"}]`,
	"/groups?topic=orders": `[{"group":"billing","topic":"orders","lag":17,"total_lag":22,"state":"stable"}]`,
	"/groups?topic=none":   `[]`,
	"/stats?group=mail&leader=required": `{"topics":[],"groups":[{"group":"mail","topic":"orders","state":"stable","lag":8,"members":[
		{"member":1,"assignment_epoch":2,"ownership_epoch":3,"lag":4,"connected":true},{"member":5,"assignment_epoch":6,"ownership_epoch":7,"lag":8}]}]}`,
	"/stats?group=billing&leader=required": `{"topics":[],"groups":[{"group":"billing","topic":"events"},{"group":"billing","topic":"orders"}]}`,
	"/stats?group=billing&leader=required&topic=orders": `{"topics":[],"groups":[{"group":"billing","topic":"orders","state":"stable","lag":17,"in_flight":2,
		"settings":{"strategy":"sticky","max_attempts":5,"ordered":false,"retry_delays_ms":[
			1000,
			5000 ]},
		"members":[{"member":41,"assignment_epoch":7,"ownership_epoch":18446744073709551615,"lag":17,"connected":true,"addr":"10.0.0.7:4711"}],
		"partitions":[{"partition":0,"member":41,"installed":true,"ack_floor":3,"last_seq":20,"lag":17},{"partition":1,"ack_floor":7,"last_seq":12,"lag":5}]}]}`,
	"/stats?group=billing&leader=required&topic=events": `{"topics":[],"groups":[{"group":"billing","topic":"events","state":"empty","lag":7,
		"partitions":[{"partition":0,"ack_floor":2,"last_seq":9,"lag":7}]}]}`,
	"/stats?group=mail&leader=required&topic=events": `{"topics":[{"name":"events"}],"groups":[]}`,
	"/stats?group=a%2Fb%3F&leader=required":          `{"topics":[],"groups":[{"group":"a/b?","topic":"events","state":"empty"}]}`,
	"/stats?leader=required&topic=orders": `{"topics":[{"name":"orders","id":1,"state":"active","partitions":2,"durability":"quorum","created_epoch":3,"produced":9,"bytes":90,
		"partition_stats":[{"partition":0,"first_seq":1,"last_seq":7,"depth":4},{"partition":1,"first_seq":0,"last_seq":0,"depth":0}]}],
		"groups":[{"group":"billing","topic":"orders","state":"stable","lag":4,"members":[{"member":41,"connected":true},{"member":42}],
		"partitions":[{"lag":4},{"lag":1}]}]}`,
	"/leader":                 `{"leader_id":0,"leader_epoch":12,"quorum_state":"healthy"}`,
	"/leader?leader=required": `{"leader_id":0,"leader_epoch":12,"quorum_state":"healthy"}`,
	"/broker":                 `{"node_id":0,"uptime_s":3601,"connections":14,"version":"v0.1.0","io_backend":"pread","io_reason":"kernel too old","healthy":true}`,
}

func startAdmin(t *testing.T) string {
	t.Helper()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer, ok := adminAnswers[r.URL.RequestURI()]
		if !ok {
			http.Error(w, "there is no such thing", http.StatusNotFound)
			return
		}
		_, _ = w.Write([]byte(answer))
	}))
	t.Cleanup(s.Close)
	return strings.TrimPrefix(s.URL, "http://")
}

// The columns of the reading commands, and their order, are a contract.
func TestAdmin_GoldenColumns(t *testing.T) {
	t.Setenv(invocation.EnvAdmin, startAdmin(t))
	for _, c := range []struct{ args, tsv, json string }{
		{"topics list", "events\t1\tdeleting\t9\norders\t12\tactive\t3\n",
			`[{"name":"events","partitions":1,"state":"deleting","created_epoch":9,"messages":0,"disk_bytes":0},{"name":"orders","partitions":12,"state":"active","created_epoch":3,"messages":0,"disk_bytes":0}]`},
		{"groups list", "billing\tevents\t0\tempty\nbilling\torders\t17\tstable\nmail\torders\t5\tstable\n",
			`[{"group":"billing","topic":"events","lag":0,"total_lag":0,"state":"empty"},` +
				`{"group":"billing","topic":"orders","lag":17,"total_lag":22,"state":"stable"},{"group":"mail","topic":"orders","lag":5,"total_lag":5,"state":"stable"}]`},
		{"groups list --topic orders", "billing\torders\t17\tstable\n", `[{"group":"billing","topic":"orders","lag":17,"total_lag":22,"state":"stable"}]`},
		{"groups list --topic none", "", `[]`},
		{"groups describe mail", "1\t2\t3\t4\n5\t6\t7\t8\n",
			`[{"member":1,"assignment_epoch":2,"ownership_epoch":3,"lag":4,` + backlogJSON("stable", 2, 0, 0) +
				`},{"member":5,"assignment_epoch":6,"ownership_epoch":7,"lag":8,` + backlogJSON("stable", 2, 0, 0) + `}]`},
		{"groups describe billing --topic orders", "41\t7\t18446744073709551615\t17\n",
			`[{"member":41,"assignment_epoch":7,"ownership_epoch":18446744073709551615,"lag":17,` +
				backlogJSON("stable", 1, 22, 2) + `}]`},
		{"groups describe billing --topic events", "",
			`[{"member":0,"assignment_epoch":0,"ownership_epoch":0,"lag":7,` + backlogJSON("empty", 0, 7, 0) + `}]`},
		{"groups describe a/b?", "", `[]`},
		{"groups describe billing --topic orders --partitions", "0\t3\t20\t17\t41\n1\t7\t12\t5\t0\n",
			`[{"partition":0,"ack_floor":3,"last_seq":20,"lag":17,"member":41},{"partition":1,"ack_floor":7,"last_seq":12,"lag":5,"member":0}]`},
		{"groups describe billing --topic events --partitions", "0\t2\t9\t7\t0\n", `[{"partition":0,"ack_floor":2,"last_seq":9,"lag":7,"member":0}]`},
		{"groups describe billing --topic orders --settings", "max_attempts\t5\nordered\tfalse\nretry_delays_ms\t1000,5000\nstrategy\tsticky\n",
			`{"max_attempts":5,"ordered":false,"retry_delays_ms":[1000,5000],"strategy":"sticky"}`},
		{"groups describe mail --settings", "", `{}`},
		{"topics describe orders",
			"name\torders\nid\t1\nstate\tactive\npartitions\t2\ndurability\tquorum\ncreated_epoch\t3\n" +
				"partition\t0\t1\t7\t4\npartition\t1\t0\t0\t0\ngroup\tbilling\tstable\t4\t1\n",
			`{"name":"orders","id":1,"state":"active","partitions":2,"durability":"quorum","created_epoch":3,"produced":9,"bytes":90,` +
				`"partition_stats":[{"partition":0,"first_seq":1,"last_seq":7,"depth":4},{"partition":1,"first_seq":0,"last_seq":0,"depth":0}],` +
				`"groups":[{"group":"billing","state":"stable","lag":4,"total_lag":5,"members":1}],"messages":0,"disk_bytes":0}`},
		{"leader get", "0\t12\thealthy\n", `{"leader_id":0,"leader_epoch":12,"quorum_state":"healthy"}`},
		{"broker status", "0\t3601\t14\tv0.1.0\n", `{"node_id":0,"uptime_s":3601,"connections":14,"version":"v0.1.0","io_backend":"pread","io_reason":"kernel too old"}`},
	} {
		t.Run(c.args, func(t *testing.T) {
			args := strings.Fields(c.args)
			mortarmq(t, "", args...).want(t, exit.OK, c.tsv)
			r := mortarmq(t, "", append(args, "--json")...)
			r.want(t, exit.OK, c.json+"\n")
			if !json.Valid([]byte(r.stdout)) {
				t.Errorf("no JSON: %s", r.stdout)
			}
		})
	}
}

func backlogJSON(state string, members, totalLag, inFlight int) string {
	return fmt.Sprintf(`"group":{"type":"native","state":%q,"members":%d,"total_lag":%d,"due":0,"in_flight":%d,`+
		`"waiting":0,"delayed":0}`, state, members, totalLag, inFlight)
}

func TestAdmin_RefusalsSayWhatToDo(t *testing.T) {
	t.Setenv(invocation.EnvAdmin, startAdmin(t))
	for _, c := range []struct {
		args  string
		code  int
		about string
	}{
		{"groups describe nobody", exit.Refused, "groups list"},
		{"groups describe billing", exit.Usage, "--topic"},
		{"groups describe mail --topic events", exit.Refused, `of topic "events"`},
		{"groups list --topic other", exit.Refused, `there is no topic "other": see 'mortarmq topics list'`},
		{"topics describe other", exit.Refused, "topics list"},
		{"groups delete billing --topic orders", exit.Refused, "has 1 member, 1 connected"},
		{"dlq list nobody", exit.Refused, "groups list"},
		{"dlq show nobody 1", exit.Refused, "groups list"},
		{"dlq export nobody", exit.Refused, "groups list"},
		{"dlq redrive nobody", exit.Refused, "groups list"},
	} {
		r := mortarmq(t, "", strings.Fields(c.args)...)
		r.want(t, c.code, "")
		if !strings.Contains(r.stderr, c.about) {
			t.Errorf("%s: the error does not name %q: %s", c.args, c.about, r.stderr)
		}
	}
}

func TestAdmin_DescribeTellsOfTheGroupAsAWhole(t *testing.T) {
	t.Setenv(invocation.EnvAdmin, startAdmin(t))
	r := mortarmq(t, "", "groups", "describe", "billing", "--topic", "orders")
	for _, part := range []string{"stable", "1 connected member,", "total lag 22, at most 17 in a partition", "max_attempts 5", "retry_delays_ms 1000,5000, strategy sticky",
		"\n0          3                   20   17   41      10.0.0.7:4711\n1          7                   12   5    -       -\n"} {
		if !strings.Contains(r.stderr, part) {
			t.Errorf("no %q in %q", part, r.stderr)
		}
	}
	if r := mortarmq(t, "", "groups", "describe", "billing", "--topic", "events"); !strings.Contains(r.stderr, "\n0          2                   9    7    -       -\n") {
		t.Errorf("without members it says %q", r.stderr)
	}
	if r := mortarmq(t, "", "groups", "describe", "mail", "--json"); r.stderr != "" {
		t.Errorf("with JSON it says %q", r.stderr)
	}
}

func TestAdmin_TheFirstNodeThatAnswersIsGoodEnough(t *testing.T) {
	alive := startAdmin(t)
	busy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "still starting", http.StatusServiceUnavailable)
	}))
	defer busy.Close()
	dead := harness.LastingAddr()
	follower := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "node 0 does not lead: ask node 2", http.StatusMisdirectedRequest)
	}))
	defer follower.Close()
	mortarmq(t, "", "leader", "get", "--admin", dead+","+busy.URL+", "+alive).want(t, exit.OK, "0\t12\thealthy\n")
	mortarmq(t, "", "groups", "describe", "mail", "--settings", "--admin", follower.URL+","+alive).want(t, exit.OK, "")
	mute, release := fixture.MuteServer(t)
	defer release()
	mortarmq(t, "", "leader", "get", "--admin", mute+","+alive).want(t, exit.OK, "0\t12\thealthy\n")
	r := mortarmq(t, "", "leader", "get", "--admin", dead+","+busy.URL)
	r.want(t, exit.Unreachable, "")
	if !strings.Contains(r.stderr, dead) || !strings.Contains(r.stderr, "still starting") {
		t.Errorf("the error does not tell of both nodes: %s", r.stderr)
	}
}

func TestAdmin_ListsAreTheLeadersWhereSomebodyLeads(t *testing.T) {
	node := func(leads bool, topic string) string {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if !leads && r.FormValue("leader") == "required" {
				http.Error(w, "ask node 2", http.StatusMisdirectedRequest)
				return
			}
			_, _ = fmt.Fprintf(w, `[{"name":%q}]`, topic)
		}))
		t.Cleanup(s.Close)
		return s.URL
	}
	follower, leader := node(false, "old"), node(true, "new")
	for nodes, want := range map[string]string{
		follower + "," + leader: "new", leader + "," + follower: "new", follower: "old", follower + "," + node(false, "older"): "old",
	} {
		mortarmq(t, "", "topics", "list", "--admin", nodes).want(t, exit.OK, want+"\t0\t\t0\n")
	}
}

func TestAdmin_TheClientPortIsRecognised(t *testing.T) {
	startBroker(t, 1)
	r := mortarmq(t, "", "topics", "list", "--admin", os.Getenv(invocation.EnvServer))
	r.want(t, exit.Unreachable, "")
	if !strings.Contains(r.stderr, "client port") {
		t.Errorf("the error is %s", r.stderr)
	}
}

func TestAdmin_OtherServersAreNotTrusted(t *testing.T) {
	for _, c := range []struct {
		name   string
		status int
		body   string
		code   int
	}{
		{"no JSON", http.StatusOK, "<html>", exit.Refused},
		{"other JSON", http.StatusOK, `"hello"`, exit.Refused},
		{"an error page", http.StatusInternalServerError, strings.Repeat("x", 10_000), exit.Refused},
		{"busy", http.StatusServiceUnavailable, "the broker does not answer", exit.Unreachable},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(c.status)
				_, _ = w.Write([]byte(c.body))
			}))
			defer s.Close()
			r := mortarmq(t, "", "topics", "list", "--admin", s.URL)
			r.want(t, c.code, "")
			if len(r.stderr) > 1000 {
				t.Errorf("the error has %d bytes", len(r.stderr))
			}
		})
	}
}

// What a script's variable was meant to say must not be taken for everything.
func TestFlags_EmptyOnesDoNotChooseEverything(t *testing.T) {
	for _, args := range [][]string{
		{"dlq", "redrive", "g", "--topic", ""}, {"dlq", "redrive", "g", "--reason", ""}, {"dlq", "list", "g", "--since", ""},
		{"sub", "orders", "--group", ""}, {"groups", "reset", "g", "--topic", "orders", "--to", "1", "--partition", "-1"},
	} {
		if r := mortarmq(t, "", args...); r.code != exit.Usage || r.stdout != "" {
			t.Errorf("%q: exit code %d, %s%s", args, r.code, r.stdout, r.stderr)
		}
	}
}
