package cli

import "testing"

func TestCLI_SaysWhatToDoAboutAnUnknownGroup(t *testing.T) {
	t.Parallel()
	d := start(t)
	run(t, d, 0, "", "topics", "create", "t", "--partitions", "1")
	for _, to := range []string{"earliest", "1"} {
		wantError(t, d, 4, "mortarmq groups list", "groups", "reset", "g", "--topic", "t", "--to", to)
	}
	wantOutput(t, wantNote(t, d, "add --kafka", "groups", "delete", "g", "--topic", "t"), "not_found\n")
}

func TestCLI_DeletingAnUnknownKafkaGroupNeedsNoKafkaListener(t *testing.T) {
	t.Parallel()
	d := start(t)
	run(t, d, 0, "", "topics", "create", "t", "--partitions", "1")
	wantOutput(t, run(t, d, 0, "", "groups", "delete", "g", "--kafka"), "not_found\n")
	wantOutput(t, run(t, d, 0, "", "groups", "delete", "g", "--kafka", "--topic", "t"), "not_found\n")
}
