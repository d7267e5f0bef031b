%% Federation notes a binding's way in its argument `x-bound-from`. If a client puts something else
%% there, the exchange's link crashes, and again at each start.
%%
%% Invariant: bindings that a federation has made pass, also those of the users' own.
-module(backlot_bindings).
-behaviour(rabbit_channel_interceptor).
-export([weed/1, description/0, init/1, applies_to/0, intercept/3]).
-include("backlot_link.hrl").

%% Removes those that are older than the link, or have come by HTTP.
weed(Exchange) ->
    [begin
         rabbit_log:warning("a binding with a wrong x-bound-from is removed: ~0P", [It, 40]),
         rabbit_binding:remove(It, ?INTERNAL_USER)
     end || It <- rabbit_binding:list_for_source(Exchange), not is_sound(It#binding.args)].

description() -> [{description, <<"Refuses bindings that federation cannot read">>}].
init(_) -> none.
%% It gets all methods anyway. If it named one that `sharding` names, no channel would open.
applies_to() -> [].
intercept(Method, Content, _) ->
    case is_sound(arguments(Method)) of
        true -> {Method, Content};
        false -> rabbit_misc:amqp_error(precondition_failed, "x-bound-from is reserved", [], none)
    end.
arguments(#'queue.bind'{arguments = Arguments}) -> Arguments;
arguments(#'exchange.bind'{arguments = Arguments}) -> Arguments;
arguments(_) -> [].

is_sound(Arguments) -> lists:all(fun is_readable/1, Arguments).
is_readable({<<"x-bound-from">>, array, [{table, Last} | _]}) ->
    case rabbit_misc:table_lookup(Last, <<"hops">>) of {short, Hops} -> Hops > 0; _ -> false end;
is_readable({Name, _, _}) -> Name =/= <<"x-bound-from">>.
