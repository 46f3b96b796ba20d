//go:build interop

package docs

import (
	"slices"
	"testing"
)

// TestExamples_RunAsWritten follows the same part of the tour without kcat.
func TestInteropReadme_JobsFromKcatAreRetriedAndRedriven(t *testing.T) {
	t.Parallel()
	const section = "publish-with-kafka-consume-as-jobs"
	readme := manual(t)["README.md"]
	blockWith(t, readme, section, kcatProducer)
	jobs := slices.DeleteFunc(readme.blocks, func(b block) bool { return b.section != section })
	withBroker(t).run(t, jobs)
}
