// Package yamlfile parses the YAML that people write: policies, configurations and the files of `waxwing apply`. It
// bounds the nesting and the number of values, and explains common mistakes. The caller bounds the bytes, and gives the
// nodes their meaning.
package yamlfile
