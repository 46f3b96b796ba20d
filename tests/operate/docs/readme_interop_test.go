//go:build interop

package docs

import (
	"strings"
	"testing"
)

// TestExamples_RunAsWritten follows the same part of the tour without kcat.
func TestInteropReadme_JobsFromKcatAreRetriedAndRedriven(t *testing.T) {
	t.Parallel()
	jobs := inSections(t, manual(t)["README.md"], "publish-with-kafka-consume-as-jobs")
	if !strings.Contains(jobs[0].code, kcatProducer) {
		t.Fatalf("the tour no longer begins with %q; update this test", kcatProducer)
	}
	withBroker(t).run(t, jobs)
}
