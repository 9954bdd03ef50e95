// Package owner lets a command that root runs work on a data folder as the user who owns it.
//
// Every file then has the right owner from its first moment, also if the command is killed. A link that this user has
// put into the folder leads only to files that the user could change anyway. The package never changes a file's owner.
package owner
