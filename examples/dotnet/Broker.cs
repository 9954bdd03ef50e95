using System.Diagnostics;
using System.Net.Security;
using System.Security.Cryptography.X509Certificates;
using System.Text.Json.Nodes;

/// <summary>Says that a call has failed for good, or that a setting is missing.</summary>
sealed class BrokerException(string message) : Exception(message);

/// <summary>Calls the HTTPS API of a cluster, one call at a time.</summary>
sealed class Broker : IDisposable
{
    // The broker remembers an idempotency key for ten minutes. A later attempt could store a record twice.
    private static readonly TimeSpan PublishTimeout = TimeSpan.FromMinutes(5);

    private readonly string[] nodes;
    private readonly HttpClient http;
    private int node;

    public Broker()
    {
        nodes = (Environment.GetEnvironmentVariable("WAXWING_API") ?? "https://localhost:7422").Split(',');

        var handler = new SocketsHttpHandler { SslOptions = Tls(), ConnectTimeout = TimeSpan.FromSeconds(10) };
        http = new HttpClient(handler) { Timeout = TimeSpan.FromMinutes(1) };
    }

    public void Dispose() => http.Dispose();

    /// <summary>Makes a call. While its failure may pass, it tries one node after the other.</summary>
    public async Task<JsonNode> Post(string path, string body, string? idempotencyKey = null)
    {
        var watch = Stopwatch.StartNew();

        while (idempotencyKey is null || watch.Elapsed < PublishTimeout)
        {
            var url = $"{nodes[node]}/v1/{path}";
            try
            {
                return await PostOnce(url, body, idempotencyKey);
            }
            catch (Exception error) when (error is HttpRequestException or TaskCanceledException)
            {
                Console.Error.WriteLine($"trying again: {url}: {error.GetBaseException().Message}");
            }

            node = (node + 1) % nodes.Length;
            await Task.Delay(TimeSpan.FromSeconds(1));
        }

        throw new BrokerException($"{path}: no node has confirmed the record; it may or may not be stored");
    }

    private async Task<JsonNode> PostOnce(string url, string body, string? idempotencyKey)
    {
        using var request = new HttpRequestMessage(HttpMethod.Post, url) { Content = new StringContent(body) };
        if (idempotencyKey is not null)
        {
            request.Headers.Add("Idempotency-Key", idempotencyKey);
        }

        using var response = await http.SendAsync(request);
        var text = await response.Content.ReadAsStringAsync();

        return (int)response.StatusCode switch
        {
            (>= 200 and < 300) or 422 => JsonNode.Parse(text)!,
            429 or 503 or 504 => throw new HttpRequestException(text),
            _ => throw new BrokerException($"{url}: {text}"),
        };
    }

    /// <summary>Reads the three PEM files once, so the service needs a restart after each renewal.</summary>
    private static SslClientAuthenticationOptions Tls()
    {
        // CreateFromPemFile reads only the first certificate, but the broker may need the intermediates, too.
        var own = X509Certificate2.CreateFromPemFile(PemFile("WAXWING_CERT"), PemFile("WAXWING_KEY"));
        var chain = new X509Certificate2Collection();
        chain.ImportFromPemFile(PemFile("WAXWING_CERT"));

        // The certificates of Waxwing's own CA name no revocation list that .NET could fetch.
        var trust = new X509ChainPolicy
        {
            TrustMode = X509ChainTrustMode.CustomRootTrust,
            RevocationMode = X509RevocationMode.NoCheck,
        };
        trust.CustomTrustStore.ImportFromPemFile(PemFile("WAXWING_CA"));

        return new SslClientAuthenticationOptions
        {
            ClientCertificateContext = SslStreamCertificateContext.Create(own, chain, offline: true),
            CertificateChainPolicy = trust,
        };
    }

    private static string PemFile(string variable)
    {
        var path = Environment.GetEnvironmentVariable(variable);
        if (!File.Exists(path))
        {
            throw new BrokerException($"set {variable} to the path of a PEM file");
        }

        return path;
    }
}
