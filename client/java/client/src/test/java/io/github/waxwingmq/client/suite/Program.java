package io.github.waxwingmq.client.suite;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.github.waxwingmq.client.ClientBuilder;
import io.github.waxwingmq.client.ConnectionState;
import io.github.waxwingmq.client.DeadRecord;
import io.github.waxwingmq.client.GroupConsumer;
import io.github.waxwingmq.client.GroupInfo;
import io.github.waxwingmq.client.GroupSettings;
import io.github.waxwingmq.client.Health;
import io.github.waxwingmq.client.Job;
import io.github.waxwingmq.client.Message;
import io.github.waxwingmq.client.PostponeException;
import io.github.waxwingmq.client.PublishSet;
import io.github.waxwingmq.client.ReceivedRecord;
import io.github.waxwingmq.client.RejectException;
import io.github.waxwingmq.client.RetryException;
import io.github.waxwingmq.client.Scheduled;
import io.github.waxwingmq.client.Start;
import io.github.waxwingmq.client.Subscription;
import io.github.waxwingmq.client.TopicInfo;
import io.github.waxwingmq.client.TopicSettings;
import io.github.waxwingmq.client.WaxwingClient;
import io.github.waxwingmq.client.Worker;
import io.github.waxwingmq.client.WorkerOptions;
import io.github.waxwingmq.client.internal.Json;
import io.github.waxwingmq.client.internal.Keys;
import io.github.waxwingmq.client.internal.Threads;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicLong;

/** The program that the suite in test/clients drives. That package describes its lines. */
public final class Program {
    private static final Set<String> HANDLER_ENDS =
            Set.of("return", "fail", "retry", "reject", "postpone", "forward", "hang");

    private final WaxwingClient client;
    private final ExecutorService threads = Executors.newCachedThreadPool(Threads.daemons("program"));
    private final Map<Long, CompletableFuture<Runnable>> stops = new ConcurrentHashMap<>();
    private final Map<Long, CompletableFuture<Keys>> handlers = new ConcurrentHashMap<>();
    private final Map<String, GroupConsumer> consumers = new ConcurrentHashMap<>();
    private final Map<Long, Job> fetched = new ConcurrentHashMap<>();
    private final AtomicLong lastHandler = new AtomicLong();

    private Program(WaxwingClient client) {
        this.client = client;
    }

    public static void main(String[] args) throws IOException {
        ClientBuilder builder = WaxwingClient.builder();
        if (args.length > 0) {
            builder.timeout(Duration.ofMillis(Long.parseLong(args[0])));
        }

        try (WaxwingClient client = builder.build()) {
            Program program = new Program(client);
            BufferedReader input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
            for (String line = input.readLine(); line != null; line = input.readLine()) {
                program.accept(Json.parseObject(line));
            }
        }
    }

    /** Publishes and stops keep the order of their lines. Everything that blocks gets a thread. */
    @SuppressWarnings("FutureReturnValueIgnored") // The command "send" ignores its outcome on purpose.
    private void accept(Keys command) {
        String op = command.getString("op");
        long id = command.getLong("id");
        if (HANDLER_ENDS.contains(op)) {
            handlers.getOrDefault(id, new CompletableFuture<>()).complete(command);
        } else if (op.equals("stop")) {
            stops.get(id).thenAccept(Runnable::run);
        } else if (op.equals("send")) {
            client.publishAsync(Lines.recordOf(command));
            Lines.end(id, Map.of(), null);
        } else if (op.equals("publish")) {
            client.publishAsync(Lines.recordOf(command))
                    .whenComplete((ack, error) -> Lines.end(id, ack == null ? Map.of() : Lines.of(ack), error));
        } else {
            if (op.equals("subscribe") || op.equals("consume") || op.equals("respond")) {
                stops.put(id, new CompletableFuture<>());
            }
            threads.execute(() -> run(command));
        }
    }

    private void run(Keys command) {
        try {
            Lines.end(command.getLong("id"), call(command), null);
        } catch (RuntimeException e) {
            Lines.end(command.getLong("id"), Map.of(), e);
        }
    }

    private Map<String, ?> call(Keys command) {
        String name = command.getString("name");
        return switch (command.getString("op")) {
            case "connect" -> Map.of("publisher", client.connect().identity());
            case "state" -> Map.of("connected", client.state() == ConnectionState.CONNECTED);
            case "health" -> health();
            case "atomic" ->
                Lines.of(client.publishAtomic(List.of(Lines.recordOf(command))).get(0));
            case "schedule" -> schedule(command);
            case "request" -> Lines.of(client.request(Lines.recordOf(command)));
            case "subscribe" -> subscribe(command);
            case "consume" ->
                await(command, client.consume(name, optionsOf(command), delivery -> handle(command, delivery)));
            case "respond" -> await(command, client.respond(name, request -> Lines.replyOf(handle(command, request))));
            case "fetch" -> fetch(command);
            case "settle" -> settle(command);
            case "list_scheduled" ->
                Map.of(
                        "items",
                        client.listScheduled().stream()
                                .map(each -> Map.of("offset", each.id(), "topic", each.topic()))
                                .toList());
            case "list_dead" ->
                Map.of(
                        "items",
                        client.groups().listDead(name).map(Lines::ofDead).toList());
            case "replay_dead" -> Map.of("count", client.groups().replayDead(name, chosenDead(command)));
            case "purge_dead" -> Map.of("count", client.groups().purgeDead(name, chosenDead(command)));
            case "list_topics" ->
                Map.of(
                        "names",
                        client.topics().list(name).stream().map(TopicInfo::name).toList());
            case "list_groups" ->
                Map.of(
                        "names",
                        client.groups().list().stream().map(GroupInfo::name).toList());
            default -> change(command);
        };
    }

    private Map<String, ?> change(Keys command) {
        String name = command.getString("name");
        long number = command.getLong("number");
        switch (command.getString("op")) {
            case "cancel_scheduled" -> client.cancelScheduled(number);
            case "alter_topic" ->
                client.topics().alter(name, TopicSettings.defaults().maxAge(Duration.ofMillis(number)));
            case "purge_topic" -> client.topics().purge(name);
            case "delete_topic" -> client.topics().delete(name);
            case "alter_group" ->
                client.groups().alter(name, GroupSettings.defaults().maxDeliver(number));
            case "pause_group" -> client.groups().pause(name);
            case "resume_group" -> client.groups().resume(name);
            case "delete_group" -> client.groups().delete(name);
            default -> throw new IllegalArgumentException("unknown command " + command.getString("op"));
        }
        return Map.of();
    }

    private Map<String, ?> health() {
        Health health = client.health();
        return health.ok() ? Map.of() : Map.of("outcome", "rejected", "error", health.reason());
    }

    private Map<String, ?> schedule(Keys command) {
        Scheduled scheduled = client.schedule(Lines.recordOf(command), command.getDuration("delay"));
        return Map.of("offset", scheduled.id(), "duplicate", scheduled.duplicate());
    }

    private Map<String, ?> subscribe(Keys command) {
        try (Subscription subscription = client.subscribe(command.getString("name"), Start.earliest())) {
            stops.get(command.getLong("id")).complete(subscription::close);
            for (Message message : subscription) {
                Lines.write(command.getLong("id"), Lines.of(message));
            }
        }
        return Map.of();
    }

    private static WorkerOptions optionsOf(Keys command) {
        WorkerOptions options = WorkerOptions.concurrency(Math.max(command.getInt("concurrency"), 1));
        return command.has("time_limit") ? options.withTimeLimit(command.getDuration("time_limit")) : options;
    }

    private Map<String, ?> await(Keys command, Worker worker) {
        stops.get(command.getLong("id")).complete(worker::stop);
        worker.done().join();
        return Map.of();
    }

    /** Reports a record, and ends as the suite says. */
    private Keys handle(Keys command, ReceivedRecord record) throws Exception {
        long handler = lastHandler.incrementAndGet();
        CompletableFuture<Keys> decision = new CompletableFuture<>();
        handlers.put(handler, decision);

        Keys end;
        try {
            Map<String, Object> line = Lines.of(record);
            line.put("handler", handler);
            Lines.write(command.getLong("id"), line);
            end = decision.get();
        } finally {
            handlers.remove(handler);
        }

        String reason = end.getString("reason");
        switch (end.getString("op")) {
            case "hang" -> new Semaphore(0).acquireUninterruptibly();
            case "fail" -> throw new IOException(reason);
            case "retry" -> throw new RetryException(reason, end.getDuration("delay"));
            case "reject" -> throw new RejectException(reason);
            case "postpone" -> throw new PostponeException(end.getDuration("delay"));
            case "forward" -> {
                PublishSet set = client.newPublishSet();
                set.add(Lines.recordOf(end));
                set.await();
            }
            default -> {}
        }
        return end;
    }

    private Map<String, ?> fetch(Keys command) {
        GroupConsumer consumer = consumers.computeIfAbsent(command.getString("name"), client::openConsumer);
        List<Object> items = new ArrayList<>();
        for (Job job : consumer.fetch(command.getInt("number"), command.getDuration("delay"))) {
            long handler = lastHandler.incrementAndGet();
            fetched.put(handler, job);

            Map<String, Object> item = Lines.of(job);
            item.put("handler", handler);
            items.add(item);
        }
        return Map.of("items", items);
    }

    private Map<String, ?> settle(Keys command) {
        Job job = fetched.remove(command.getLong("number"));
        switch (command.getString("action")) {
            case "retry" ->
                job.retry(command.getString("reason"), command.getDuration("delay"))
                        .join();
            case "reject" -> job.reject(command.getString("reason")).join();
            case "postpone" -> job.postpone(command.getDuration("delay")).join();
            case "release" -> job.release();
            default -> job.ack().join();
        }
        return Map.of();
    }

    private List<DeadRecord> chosenDead(Keys command) {
        return client.groups()
                .listDead(command.getString("name"))
                .filter(dead -> dead.offset() == command.getLong("number"))
                .toList();
    }
}
