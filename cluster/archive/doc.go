// Package archive defines the objects of the continuous archive, and writes and reads them. An encrypted backup is one
// more such object.
//
// There are three kinds of objects. A log object holds consecutive entries of the raft log. A segment object holds the
// records of one sealed segment. A base holds a checkpoint of the state, and names the segment objects that belong to
// it. A restore loads a base and applies the entries after it. Each object begins with a head, which is not encrypted.
//
// Every object is encrypted with age and signed by a node. The signature covers the object's name, which begins with
// the cluster's ID, so whoever can write to the bucket and knows the public key cannot forge, move or reorder objects.
// They can delete objects: a reader reports a gap, but cannot know that the newest ones are gone.
//
// Names carry a Fingerprint of the writer's state, so two writers with one cluster ID show as two histories.
//
// Names, and the segments that a base needs, can be read without the private key, because nodes do not have it.
//
// The package does not decide when objects are written or deleted, and does not apply entries.
//
// This package is not part of the stable API, and may change in any release.
package archive
