// This directory has no Go code. Some npm packages do, and this file keeps them out of the main module's ./... pattern.
module github.com/waxwing-mq/waxwing/docs/site

go 1.27.2

ignore node_modules
