package kubernetes

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/mortarmq/mortarmq/tests/harness"
)

// scaler reads a backlog as KEDA's metrics-api scaler does with the objects of examples/keda.yaml.
type scaler struct {
	web               *http.Client
	url, field, token string
}

func newScaler(r release) scaler {
	text, err := os.ReadFile(r.path("helm/examples/keda.yaml"))
	harness.Check(r, err)
	var recipe struct {
		Spec struct {
			Secrets  []struct{ Name, Key string } `yaml:"secretTargetRef"`
			Triggers []struct{ Metadata map[string]string }
		}
	}
	documents := yaml.NewDecoder(bytes.NewReader(text))
	for range 2 {
		harness.Check(r, documents.Decode(&recipe))
	}
	trigger, secret := recipe.Spec.Triggers[0].Metadata, recipe.Spec.Secrets[0]
	return scaler{
		web: &http.Client{
			Timeout:   3 * time.Second,
			Transport: &http.Transport{TLSClientConfig: r.login("admin").tls, DisableKeepAlives: true},
		},
		url:   strings.Replace(trigger["url"], ".mortarmq.svc", "."+r.namespace+".svc", 1),
		field: trigger["valueLocation"],
		token: r.secrets()[secret.Name+"/"+secret.Key],
	}
}

func (s scaler) backlog() (int, error) {
	request, err := http.NewRequest(http.MethodGet, s.url, nil)
	if err != nil {
		return 0, err
	}
	request.Header.Set("Authorization", "Bearer "+s.token)
	response, err := s.web.Do(request)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	var fields map[string]json.RawMessage
	if err := json.NewDecoder(response.Body).Decode(&fields); err != nil || response.StatusCode != http.StatusOK {
		return 0, fmt.Errorf("%s: %s", response.Status, fields)
	}
	return strconv.Atoi(string(fields[s.field]))
}

func (s scaler) await(r release, want int) {
	r.Helper()
	r.eventually(func() error {
		got, err := s.backlog()
		if err == nil && got != want {
			err = fmt.Errorf("the backlog is %d, not %d", got, want)
		}
		return err
	})
}

func TestSoakWorkers_DelayedJobsCountOnlyWhenDue(t *testing.T) {
	r := newRelease(t, "workers")
	r.upgrade(oneMachine+",image="+currentImage, "--values", r.path("helm/examples/values.yaml"))
	s := newScaler(r)
	s.await(r, 0)
	publish := func(count int, at time.Time) {
		_, err := r.try(strings.Repeat("job\n", count), "kubectl", "exec", "-i", "mortarmq-0", "--",
			"mortarmq", "pub", "orders", "--at", at.UTC().Format(time.RFC3339))
		harness.Check(t, err)
	}
	const soon, later = 30, 5000
	due := time.Now().Add(time.Minute).Truncate(time.Second)
	publish(later, due.Add(time.Hour))
	publish(soon, due)

	// Errors are allowed, as during the failover: KEDA then leaves the workers as they are.
	pollUntil := func(end time.Time) {
		t.Helper()
		answers, highest := 0, 0
		for ; time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
			if backlog, err := s.backlog(); err == nil && time.Now().Before(due) {
				answers, highest = answers+1, max(highest, backlog)
			}
		}
		if answers == 0 || highest != 0 {
			t.Errorf("before any job was due, %d answers had a backlog of up to %d", answers, highest)
		}
	}
	pollUntil(time.Now().Add(5 * time.Second))
	r.kubectl("delete", "pod", r.leaderPod(), "--wait=false")
	pollUntil(due)

	s.await(r, soon)
	r.awaitWhole()
	r.mortarmq("sub", "orders", "--group", "billing", "--count", strconv.Itoa(soon))
	s.await(r, 0)
}
