// Package golden has only tests. They check that this program reads the golden sets in testdata/formats, and with
// -update they write the set of the latest cluster version, unless testdata/formats/RELEASES names it.
//
// The sets are written and read in synctest bubbles, in the first minutes of the year 2000. The keys that are needed to
// read them derive from a constant. The keys of nodes and clients are thrown away.
package golden
