// Package upgrade is the release guard, run by `make compat`. It builds every release from git history and compares the working tree with each,
// so there are no golden files that a breaking change could regenerate.
//
//   - A program that follows the release's user docs keeps working. The Go names that they show, flags, settings,
//     routes, metrics, piped output and exit codes may gain entries. Losing or changing one needs a row in
//     intendedBreaks, and an upgrade step in the changelog.
//   - Each version's clients work with the other version's broker.
//   - Data that a release created opens whole, and can be rolled back until `mortarmq cluster finalize`.
//
// The data of every release is opened. The other tests use the newest release to which they apply, or all of them if
// MORTARMQ_ALL_RELEASES=1. Built releases are kept in .bin.
//
// Without a release's commit (a shallow clone or a source archive) its tests are skipped, and the output lists what was not checked.
package upgrade
