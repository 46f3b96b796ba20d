// Package rows has the loads of the benchmark, and the trials that measure one turn of each.
//
// To add rows:
//
//  1. Write a file with a function that returns them, as jobs.go does. Most rows need only a name, a title, a job and
//     their systems. A row that does more than run its job on a new topic has a Trial. One that reports more than a
//     rate or a latency has Figures, which its trial stores in Sample.Values.
//  2. Name their set in Row.sets, so that ROWS= selects them together. Mark them Extra, or --systems alone runs them.
//  3. Add the function to All, and describe the rows in rowInventory.
//
// The report then shows them, and BASE= compares them. Another client library needs an adapter in package load, and an
// entry in package systems.
package rows
