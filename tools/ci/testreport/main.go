// Command testreport records the results of go test, and sums up a run of CI. The Makefile calls it.
package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
)

const usage = `usage:
  testreport record FILE            read go test -json, print failures and package results, and save the results
  testreport shortened FILE         print the arguments for go test that select the tests which -short changed
  testreport omitted DIR            print what make test skipped and why, and what it leaves to CI
  testreport summary DIR STAGE...   print the times in DIR; fail if a stage failed or a test of this tree did not pass`

func main() {
	if err := run(os.Args[1:], os.Stdin, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "testreport:", err)
		os.Exit(1)
	}
}

func run(args []string, in io.Reader, out io.Writer) error {
	switch {
	case len(args) == 2 && args[0] == "record":
		results, err := record(in, out)
		// `make test` lists its skipped tests at its end.
		if !strings.HasPrefix(filepath.Base(args[1]), quickTarget) {
			printSkipped(out, results, args[1])
		}
		return errors.Join(err, save(args[1], results))
	case len(args) == 2 && args[0] == "shortened":
		return printShortened(out, args[1])
	case len(args) == 2 && args[0] == "omitted":
		return printOmitted(out, os.DirFS("."), args[1])
	case len(args) > 2 && args[0] == "summary":
		return summarize(out, os.DirFS("."), args[1], args[2:])
	}
	return errors.New(usage)
}
