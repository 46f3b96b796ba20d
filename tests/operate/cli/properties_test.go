package cli

import (
	"bufio"
	"strings"
	"testing"
)

// content is a message with every kind of property, as JSON output has it.
const content = `"key":"","value":"","headers":[{"name":"a","value":"1"},{"name":"a","value":""},{"name":"null"},{"name":"b","value_base64":"/w=="}],` +
	`"tag":"paid","id":"order-17","produced_at":"2020-01-02T03:04:05.006Z","null_value":true,"empty_key":true`

func wantCount(t *testing.T, output, text string, n int) {
	t.Helper()
	if got := strings.Count(output, text); got != n {
		t.Errorf("%d times %s, want %d, in:\n%s", got, text, n, output)
	}
}

func TestProperties_SurviveRetryExportImportAndRedrive(t *testing.T) {
	t.Parallel()
	d := startQueue(t, "", "--max-attempts", "2")
	run(t, d, 0, "{"+content+"}", "pub", "t", "--format", "json")
	out := run(t, d, 0, "", worker(`echo "$MORTARMQ_TAG $MORTARMQ_ID $MORTARMQ_HEADERS"; false`, "--exit-empty")...)
	wantCount(t, out, `paid order-17 [{"name":"a","value":"1"},`, 2)
	waitDLQ(t, d, "t", "w", 1)
	wantLines(t, run(t, d, 0, "", "dlq", "show", "w", "1"), "tag\t\"paid\"", "header\t\"null\"=null")
	run(t, d, 0, run(t, d, 0, "", "dlq", "export", "w"), "pub", "t", "--format", "json")
	run(t, d, 0, "", "dlq", "redrive", "w", "--all-groups")
	run(t, d, 0, "", "pub", "t", strings.Repeat("v", 500), "--header", "k=a=b,c", "--header", "k=", "--tag", "T", "--id", "I", "--compression", "zstd")
	for _, args := range []string{"sub t --json --exit-empty", "sub t --json --exit-empty --group other"} {
		out := run(t, d, 0, "", strings.Fields(args)...)
		wantCount(t, out, content+`,"stored_at":"2`, 3)
		wantCount(t, out, `v","headers":[{"name":"k","value":"a=b,c"},{"name":"k","value":""}],"tag":"T","id":"I",`, 1)
	}
	_, said := runBoth(t, d, 2, "", "pub", "t", "v", "--tag", strings.Repeat("t", 256))
	wantCount(t, said, "255", 1)
}

func TestSub_WithoutAGroupCreatesNoneAndWithholdsDelayedMessages(t *testing.T) {
	t.Parallel()
	d := start(t)
	run(t, d, 0, "", "topics", "create", "t", "--partitions", "2")
	run(t, d, 0, "", "pub", "t", "elsewhere", "--partition", "0")
	run(t, d, 0, "", "pub", "t", "later", "--partition", "1", "--delay", "7d")
	s := launch(t, d, "sub", "t", "--partition", "1")
	wantLine(t, s.stderr, "sequence 1 of partition 1 is due at")
	run(t, d, 0, "", "pub", "t", "soon", "--partition", "1", "--delay", "100ms")
	wantLine(t, bufio.NewReader(s.stdout), "soon")
	wantOutput(t, run(t, d, 0, "", "groups", "list"), "")
	wantError(t, d, 2, "0..1", "sub", "t", "--partition", "2")
	run(t, d, 0, "", "topics", "delete", "t")
	if code, said := s.end(t); code != 4 {
		t.Errorf("exit code %d after the topic was deleted: %s", code, said)
	}
}
