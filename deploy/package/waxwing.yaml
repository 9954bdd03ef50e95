# Configuration of a Waxwing broker. `waxwing config init` prints all settings, and `waxwing config check FILE` checks
# this file. `waxwing cluster init` writes one that replaces it, and the files that it names.
node: {id: node-1, data_dir: /var/lib/waxwing}
trust_domain: example.org
tls: {cert: /etc/waxwing/tls/node-1.crt, key: /etc/waxwing/tls/node-1.key, ca: /etc/waxwing/tls/roots.crt}
# With these the node renews its certificate and those of its clients. Remove them if you use another CA.
issuer: {file: /etc/waxwing/tls/issuer.pem, passphrase_file: /etc/waxwing/tls/passphrase}
policy: {file: /etc/waxwing/policy.yaml}
