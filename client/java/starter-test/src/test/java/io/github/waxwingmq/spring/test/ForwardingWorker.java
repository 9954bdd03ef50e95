package io.github.waxwingmq.spring.test;

import io.github.waxwingmq.client.Delivery;
import io.github.waxwingmq.spring.WaxwingListener;
import io.github.waxwingmq.spring.WaxwingTemplate;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;

/** The worker that test/clients runs beside a Python worker. It copies each job to a topic of results. */
public class ForwardingWorker {
    private final WaxwingTemplate template;
    private final String results;

    ForwardingWorker(WaxwingTemplate template, @Value("${results}") String results) {
        this.template = template;
        this.results = results;
    }

    public static void main(String[] args) {
        SpringApplication.run(new Class<?>[] {Applications.Boot.class, ForwardingWorker.class}, args);
    }

    @WaxwingListener(group = "${group}", concurrency = 4)
    void forward(int round, Delivery delivery) {
        template.send(results, delivery.keyText(), round);
    }
}
