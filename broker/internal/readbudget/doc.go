// Package readbudget bounds the memory of reads whose records go to no client: the broker reads them to filter, copy,
// count or search. Deliveries to clients count in package session.
//
// Two rules for its users rule out a deadlock. A reader never waits for a reservation while it keeps another one from
// being released. And it holds none while it waits for a client or for the bucket.
//
// Nobody starves: owners take turns, and small reservations do not overtake a large one whose turn it is.
// docs/internals/resources.md has the reasons.
package readbudget
