// Command samecode renames unexported names by type information, and proves that a change has touched nothing else but
// comments.
//
//	samecode hash [-renamed FILE] DIR...   print a hash of each package's code, with its tests
//	samecode rename FILE DIR               apply the renames that FILE lists
//
// The hash ignores comments, layout and the spelling of unexported names. It covers every other token, build
// directives, the expected output of examples, and which types satisfy which interfaces, for each set of build tags.
// It cannot see names that are looked up at run time or printed by reflection.
//
// Each line of FILE has an old and a new name. A line that begins with # is a comment.
//
//	cure                voterPromotion     a package-level name, or a test
//	Node.oldName        abstainReason      a method or field, also of an interface
//	Node.tick/p         peer               every local p of that function
//	cure.go             promotion.go       a file
//
// Tests and files change the hash unless -renamed lists them.
package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
)

var errUsage = errors.New("usage: samecode hash [-renamed FILE] DIR... | samecode rename FILE DIR")

func main() {
	if err := run(os.Args[1:], os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "samecode:", err)
		os.Exit(1)
	}
}

func run(args []string, stdout io.Writer) error {
	switch {
	case len(args) == 3 && args[0] == "rename":
		names, err := readRenames(args[1])
		if err != nil {
			return err
		}
		return rename(args[2], names)
	case len(args) > 1 && args[0] == "hash":
		return printHashes(args[1:], stdout)
	}
	return errUsage
}

func printHashes(args []string, stdout io.Writer) error {
	flags := flag.NewFlagSet("hash", flag.ContinueOnError)
	path := flags.String("renamed", "", "the `file` that lists the renamed tests and files")
	if err := flags.Parse(args); err != nil || flags.NArg() == 0 {
		return errUsage
	}
	var names renames
	if *path != "" {
		var err error
		if names, err = readRenames(*path); err != nil {
			return err
		}
	}
	for _, dir := range flags.Args() {
		sum, err := hashPackage(dir, names)
		if err != nil {
			return err
		}
		if _, err := fmt.Fprintln(stdout, sum, dir); err != nil {
			return err
		}
	}
	return nil
}
