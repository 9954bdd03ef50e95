package io.github.waxwingmq.spring.test;

import io.github.waxwingmq.spring.WaxwingListener;
import io.github.waxwingmq.spring.WaxwingTemplate;
import java.util.concurrent.CountDownLatch;
import org.springframework.boot.SpringApplication;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.context.event.EventListener;

/** A process for {@link ShutdownTest}. One job ends only once the shutdown has begun, and the other never does. */
public class SlowWorker {
    private final CountDownLatch closing = new CountDownLatch(1);
    private final WaxwingTemplate template;

    SlowWorker(WaxwingTemplate template) {
        this.template = template;
    }

    public static void main(String[] args) {
        SpringApplication.run(new Class<?>[] {Applications.Boot.class, SlowWorker.class}, args);
    }

    @EventListener(ContextClosedEvent.class)
    void onClosing() {
        closing.countDown();
    }

    @WaxwingListener(group = "billing", concurrency = 2)
    void work(String job) throws InterruptedException {
        template.send("events", job + " started");
        closing.await();
        if (job.equals("endless")) {
            new CountDownLatch(1).await();
        }
        template.send("events", job + " finished");
    }
}
