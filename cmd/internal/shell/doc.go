// Package shell runs the user's shell commands, such as those of --exec.
//
// A command runs in a session of its own, so Ctrl-C at the terminal reaches only this program, which decides when the
// command ends. The command can write to the terminal, but cannot open /dev/tty to ask a question.
//
// The command and its children never outlive this program, even after SIGKILL. Only a child that leaves the command's
// session, as a daemon does, escapes. On other systems than Linux, it is enough to leave the process group.
package shell
