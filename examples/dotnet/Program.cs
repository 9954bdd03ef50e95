// Publishes jobs and works on them through the HTTPS API, with retries and dead letters. See ../README.md.
using System.Text.Json.Nodes;

if (args is not ["publish" or "consume", var name])
{
    Console.Error.WriteLine("usage: Service publish TOPIC | Service consume GROUP");
    return 2;
}

try
{
    using var broker = new Broker();
    await (args[0] == "publish" ? Publish(broker, name) : Consume(broker, name));
    return 0;
}
catch (BrokerException error)
{
    Console.Error.WriteLine(error.Message);
    return 1;
}

// Does the work. It must end within the group's ack wait, and a job can come more than once.
static void Handle(JsonNode job)
{
    var body = (string?)job["body"]; // A body that is not UTF-8 is in body_base64.
    var attempt = (int?)job["attempt"];

    if (body is null or "" or "invalid")
    {
        throw new RejectException("this is not an order");
    }
    if (body == "broken" || (body == "flaky" && attempt == 1))
    {
        throw new IOException("the bank does not answer");
    }

    Console.WriteLine($"{body} done in attempt {attempt}");
}

// Publishes each line of standard input. With its key, a record is stored once even if the request is repeated.
static async Task Publish(Broker broker, string topic)
{
    while (Console.ReadLine() is string line)
    {
        await broker.Post($"topics/{topic}/records", line, idempotencyKey: Guid.NewGuid().ToString());
    }
}

// Takes one job at a time. If the process ends during a job, the broker delivers it again after the ack wait.
static async Task Consume(Broker broker, string group)
{
    while (true)
    {
        var taken = await broker.Post($"groups/{group}/take?wait=20s", "");

        foreach (var job in taken["records"]!.AsArray())
        {
            var request = new JsonObject { ["leases"] = new JsonArray(Attempt(job!)) };
            var settled = await broker.Post($"groups/{group}/settle", request.ToJsonString());

            // With the status 422, the result says why the lease was not settled.
            if (settled["results"]?[0]?["error"] is JsonNode error)
            {
                Console.Error.WriteLine($"the job may come again: {error.ToJsonString()}");
            }
        }
    }
}

// Handles a job, and returns what to tell the broker. The broker counts the attempts, and waits between them.
static JsonObject Attempt(JsonNode job)
{
    var outcome = new JsonObject { ["lease"] = (string?)job["lease"], ["action"] = "ack" };
    try
    {
        Handle(job);
    }
    catch (Exception error)
    {
        outcome["action"] = error is RejectException ? "reject" : "nack";
        outcome["reason"] = error.Message;
    }

    return outcome;
}

/// <summary>Says that a job can never succeed, so that it becomes a dead letter at once.</summary>
sealed class RejectException(string reason) : Exception(reason);
