// Package safefile has functions of package os that keep root from following a symbolic link which another user
// controls. Otherwise the owner of a folder could make root read or replace any file of the machine.
//
// Root follows a link only if it is root's own. Where another user could have moved it, it must also stay below its
// folder, as the links in the volumes of Kubernetes do. Each part of a path is opened relative to the one before, so a
// link cannot be put in place between the check and the use.
//
// For other users, and on systems without root, the functions are those of package os.
package safefile
