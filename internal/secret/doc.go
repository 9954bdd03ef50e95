// Package secret keeps a secret out of errors and logs when somebody gives it in place of a file's name.
//
// Private keys and tokens can be recognised in any setting. Passphrases and raw keys cannot. So a setting for the file
// of a secret shows its value only if that is evidently a path.
package secret
