//go:build interop

package docs

import (
	"strings"
	"testing"
)

func TestInteropJobs_KcatAndPubAgreeOnKeysWithTheManualsSettings(t *testing.T) {
	t.Parallel()
	const hash, kcat = "--key-hash murmur2", "kcat -X partitioner=murmur2_random"
	page := manual(t)["docs/features/jobs.md"].text
	if !strings.Contains(page, hash) || !strings.Contains(page, kcat) {
		t.Fatalf("the page no longer has %q and %q; update this test", hash, kcat)
	}
	withBroker(t).run(t, []block{{lang: "sh", code: `
mortarmq topics create transfers --partitions 4 ` + hash + `
seq -f 'key%g:payment' 200 | ` + kcat + ` -b 127.0.0.1:9092 -P -t transfers -K :
seq -f 'key%g:refund' 200 | mortarmq pub transfers --key-separator :
echo "pairs: $(mortarmq sub transfers --exit-empty --format '%p %k\n' | sort | uniq -d | wc -l)"
# => pairs: 200
`}})
}
