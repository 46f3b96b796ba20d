package main

import (
	"cmp"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
)

var guard = cli.Guard{
	ReadOnly: []string{
		"auth check", "backup verify", "broker get", "broker status", "cluster features", "cluster status",
		"connections", "context list", "debug bundle", "dlq export", "dlq list", "dlq show", "doctor", "dump", "find",
		"groups describe", "groups list", "hash-password", "hash-token", "leader get", "topics describe",
		"topics list", "trace", "tx list", "version", "import kafka acls", "import kafka verify",
		"groups delayed", "groups retries", "groups running", "latency", "backup check-fence",
	},
	LastWins: []string{
		"restore", "bench", "cluster dev", "groups create", "groups set", "groups update", "pub", "sub", "topics create",
		"topics set", "topics update", "tx prepare", "groups reset --to",
	},
	OwnEmpty: []string{
		"dlq redrive --key", // selects only the messages without a key
		"pub --key", "cancel --key", "tx prepare --key", "restore --cluster-name",
		"import kafka --exclude-group", "import kafka finish --exclude-group", // Kafka allows an empty group id
		"import kafka revert --exclude-group",
		"groups create --tags", "groups set --tags", "groups update --tags", // refused, with advice
	},
}

// checkLine refuses the arguments of cmd that cobra would accept in a sense that the user did not intend.
func checkLine(cmd *cobra.Command, args []string) error {
	return cmp.Or(cli.CheckShortFlags(cmd, args), guard.Check(cmd, args))
}
