package io.github.waxwingmq.spring;

import java.lang.reflect.Type;
import org.jspecify.annotations.Nullable;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.exc.InvalidDefinitionException;
import tools.jackson.databind.json.JsonMapper;

/** JSON through Spring Boot 4's mapper. */
record Jackson3Converter(JsonMapper mapper) implements BodyConverter {
    @Override
    public @Nullable Object read(byte[] body, Type type) {
        try {
            return mapper.readValue(body, mapper.constructType(type));
        } catch (InvalidDefinitionException e) {
            throw Bodies.unreadableType(type, e);
        } catch (JacksonException e) {
            throw Bodies.invalid(type, e);
        }
    }

    @Override
    public byte[] write(Object value) {
        try {
            return mapper.writeValueAsBytes(value);
        } catch (JacksonException e) {
            throw Bodies.unwritable(value, e);
        }
    }
}
