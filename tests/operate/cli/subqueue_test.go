package cli

import "testing"

func TestSubShared_CreatesAWorkQueueAndRefusesAnotherKind(t *testing.T) {
	t.Parallel()
	d := startIn(t, t.TempDir())
	run(t, d, 0, "", "topics", "create", "t", "--partitions", "1")
	run(t, d, 0, "", "pub", "t", "a", "b", "c", "d", "--key", "k")
	wantOutput(t, run(t, d, 0, "", worker(echoJob, "--shared", "--ordered", "--count", "1")...), "a/1\n")
	wantOutput(t, run(t, d, 0, "", "groups", "create", "w", "--topic", "t", "--shared", "--ordered"), "existed\n")

	// What an operator can change does not keep a worker from starting.
	run(t, d, 0, "", "groups", "update", "w", "--topic", "t", "--retry", "10ms", "--max-attempts", "9")
	wantOutput(t, run(t, d, 0, "", worker(echoJob, "--shared", "--ordered", "--count", "1")...), "b/1\n")

	// The status alone does not reject.
	const script = `[ "$(cat)" = c ] || exit 0; [ $MORTARMQ_ATTEMPT = 1 ] || echo "Reject: no such user" >&2; exit 65`
	run(t, d, 0, "", worker(script, "--shared", "--count", "1")...)
	awaitOutput(t, d, "rejected\t2\t", "dlq", "list", "w")
	awaitOutput(t, d, "no such user", "dlq", "show", "w", "1")

	run(t, d, 0, "", "groups", "create", "partitioned", "--topic", "t", "--lease", "1m")
	wantError(t, d, 4, "cannot become a work queue: use another name", "sub", "t", "--group", "partitioned", "--shared")
	run(t, d, 0, "", "sub", "t", "--group", "unordered", "--shared", "--count", "1")
	wantError(t, d, 4, "add --convert", "sub", "t", "--group", "unordered", "--shared", "--ordered")
	wantError(t, d, 2, "--shared needs --group", "sub", "t", "--shared")
	wantError(t, d, 2, "--ordered needs --shared", "sub", "t", "--group", "w", "--ordered")
}
