package admin

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/engine/coord"
)

// Who needs the leader's view is not given a follower's, which is older.
func TestStats_TheLeadersViewIsHadOfTheLeader(t *testing.T) {
	for _, c := range []struct {
		leader int
		path   string
		status int
		about  string
	}{
		{3, "/stats?topic=orders&leader=required", http.StatusOK, "orders"},
		{5, "/stats?topic=orders", http.StatusOK, "orders"},
		{5, "/stats?topic=orders&leader=required", http.StatusMisdirectedRequest, "ask node 5"},
		{5, "/topics", http.StatusOK, "orders"},
		{5, "/topics?leader=required", http.StatusMisdirectedRequest, "ask node 5"},
		{5, "/groups?leader=required", http.StatusMisdirectedRequest, "ask node 5"},
		{-1, "/stats?topic=orders&leader=required", http.StatusMisdirectedRequest, "knows no leader"},
	} {
		s := New(Options{Source: &fakeSource{leader: c.leader}})
		w := httptest.NewRecorder()
		s.http.Handler.ServeHTTP(w, httptest.NewRequest(http.MethodGet, c.path, nil))
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.about) {
			t.Errorf("%s with leader %d: %d, %s", c.path, c.leader, w.Code, w.Body)
		}
		if named := w.Header().Get(LeaderHeader); (named == "5 mq5:7188") != (c.about == "ask node 5") {
			t.Errorf("%s with leader %d: the header names %q", c.path, c.leader, named)
		}
	}
}

// Nothing is delivered while topics and groups are looked at.
func TestStats_AsksForNothingThatItDoesNotTell(t *testing.T) {
	for path, want := range map[string]coord.Query{
		"/broker":                               {},
		"/leader":                               {},
		"/topics":                               {Topics: true},
		"/groups":                               {Groups: true, OmitGroupParts: true},
		"/groups?topic=orders":                  {Topics: true, Groups: true, OmitGroupParts: true, Topic: "orders"},
		"/groups/billing":                       {Groups: true, Group: "billing"},
		"/groups/twice?topic=audit":             {Groups: true, Group: "twice", Topic: "audit"},
		"/stats?group=billing":                  {Groups: true, Group: "billing"},
		"/stats?topic=orders":                   {Topics: true, Groups: true, Topic: "orders"},
		"/stats?topic=orders&group=billing":     {Topics: true, Groups: true, Topic: "orders", Group: "billing"},
		"/stats?group=billing&unsettled=listed": {Groups: true, Unsettled: true, Group: "billing"},
		"/stats?topic=orders&unsettled=listed":  {Topics: true, Groups: true, Topic: "orders"},
	} {
		f := new(fakeSource)
		w := httptest.NewRecorder()
		New(Options{Source: f}).http.Handler.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		if w.Code != http.StatusOK || f.asked != want {
			t.Errorf("%s: %d, asked for %+v, want %+v", path, w.Code, f.asked, want)
		}
	}
}
