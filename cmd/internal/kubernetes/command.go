package kubernetes

import (
	"errors"
	"net/http"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

// NewCommand returns `waxwing kubernetes`, which the help does not list.
func NewCommand(a *cli.App) *cobra.Command {
	var create, tolerant bool
	var hosts, namespaces []string
	certificates := &cobra.Command{Use: "certificates PREFIX TRUST-DOMAIN [CLIENT...]",
		Short: "Issue client certificates into Secrets, unless they are up to date",
		Args:  cli.Args(cobra.MinimumNArgs(2)), RunE: func(c *cobra.Command, args []string) error {
			kube, err := openAPI(a.Env)
			if err != nil {
				return err
			}

			s := secrets{api: kube, prefix: args[0], create: create, hosts: hosts, infof: a.Infof, namespaces: namespaces}
			err = s.update(c.Context(), args[1], args[2:])
			if tolerant && errors.Is(err, errRootsNotCopied) {
				a.Warnf("%v", err)
				return nil
			}
			return err
		}}
	certificates.Flags().BoolVar(&create, "create", false, "create the CA if it is missing")
	certificates.Flags().StringSliceVar(&hosts, "hosts", nil, "hosts that the CA must permit; a new CA permits no others")
	certificates.Flags().StringSliceVar(&namespaces, "namespaces", nil,
		"namespaces that receive the root certificates in a ConfigMap")
	certificates.Flags().BoolVar(&tolerant, "warn-of-namespaces", false,
		"only warn if the root certificates cannot be written to a namespace, so that a tenant cannot block an upgrade")

	claims := &cobra.Command{Use: "delete-claims CLAIM...",
		Short: "Delete the volumes of removed nodes; Kubernetes completes the deletion after their pods terminate",
		Args:  cli.Args(cobra.MinimumNArgs(1)), RunE: func(c *cobra.Command, args []string) error {
			kube, err := openAPI(a.Env)
			if err != nil {
				return err
			}

			// A claim that is already gone is not an error, so the job can be repeated.
			for _, name := range args {
				_, err := kube.call(c.Context(), http.MethodDelete, "persistentvolumeclaims/"+name, nil)
				if err != nil && !errors.Is(err, errNotFound) {
					return err
				}
			}
			return nil
		}}

	noClaims := &cobra.Command{Use: "no-claims CLAIM...", Short: "Fail if any of these volumes exists",
		Args: cli.Args(cobra.MinimumNArgs(1)), RunE: func(c *cobra.Command, args []string) error {
			kube, err := openAPI(a.Env)
			if err != nil {
				return err
			}
			return kube.checkNoClaims(c.Context(), args)
		}}

	c := cli.CommandGroup("kubernetes", "Commands used by the Helm chart's Jobs", certificates, claims, noClaims)
	c.Hidden = true
	return c
}
